#include "cmd/agent/firewall/gate_decision.h"

#include "test/test.h"

/* clang-format off */
#define CHECKED(path, packet, passed) {RULESET_##path, GATE_##packet, GATE_##passed, false}
#define ALONE(path, packet)           CHECKED(path, packet, NO_PACKET)
#define BEFORE_ROUTING CHECKED(PREROUTING, ARRIVING_AT_ENDPOINT, ARRIVING_AT_CALLED)
#define KEPT_BEFORE_ROUTING {RULESET_PREROUTING, GATE_ARRIVING_AT_CALLED, GATE_NO_PACKET, true}
#define TO_OTHER_HOST {BEFORE_ROUTING, CHECKED(FORWARD, FORWARDED_TO_ENDPOINT, FORWARDED_IN_PLACE), \
                       CHECKED(POSTROUTING, FORWARDED_TO_ENDPOINT, FORWARDED_TO_ENDPOINT)}
#define TO_CONTAINER {CHECKED(DOCKER_USER, TRANSLATED_FROM_ENDPOINT, FORWARDED_IN_PLACE)}
#define AS_LABELLED {ALONE(DOCKER_USER, TRANSLATED_FROM_CALLED), ALONE(BANS, TRANSLATED_FROM_CALLED)}
#define BY_THE_KERNEL {{0}}

static const struct {
    struct gate_facts facts;
    struct gate_check checks[GATE_CHECKS_MAX];
} rows[] = {
    {{.kind = GATE_FROM_HOST}, {CHECKED(OUTPUT, SENT_TO_ENDPOINT, SENT_TO_CALLED),
                                CHECKED(POSTROUTING, SENT_TO_ENDPOINT, SENT_TO_CALLED)}},

    {{.kind = GATE_FROM_CONTAINER}, TO_OTHER_HOST},
    {{.kind = GATE_FROM_CONTAINER, GATE_TO_PUBLISHED}, TO_OTHER_HOST}, /* the same port number */
    {{.kind = GATE_FROM_CONTAINER, .is_to_host = true},
     {BEFORE_ROUTING, ALONE(INPUT, ARRIVING_AT_ENDPOINT)}},
    {{.kind = GATE_FROM_CONTAINER, GATE_TO_PUBLISHED, .is_to_host = true}, TO_CONTAINER},
    {{.kind = GATE_FROM_CONTAINER, GATE_TO_LABELLED, .is_to_host = true}, TO_CONTAINER},

    {{.kind = GATE_INBOUND, .uses_iptables = true}, BY_THE_KERNEL},
    {{.kind = GATE_INBOUND, .uses_iptables = true, .is_from_filtered_bridge = true},
     {ALONE(INPUT, ARRIVING_AT_CALLED)}},
    {{.kind = GATE_INBOUND, GATE_TO_LABELLED}, AS_LABELLED},
    {{.kind = GATE_INBOUND, GATE_TO_LABELLED, .uses_iptables = true}, AS_LABELLED},
    {{.kind = GATE_INBOUND, GATE_TO_LABELLED, .is_from_host = true}, BY_THE_KERNEL},
    {{.kind = GATE_INBOUND, GATE_TO_PUBLISHED, .is_forwarded = true}, BY_THE_KERNEL},
    {{.kind = GATE_INBOUND, GATE_TO_PUBLISHED, .uses_iptables = true, .is_forwarded = true},
     {ALONE(FORWARD, TRANSLATED_FROM_CALLED)}},
    /* Docker leaves a call from its own bridge to its proxy. */
    {{.kind = GATE_INBOUND, GATE_TO_PUBLISHED, .uses_iptables = true, .is_from_filtered_bridge = true},
     {ALONE(INPUT, ARRIVING_AT_CALLED)}},

    {{.kind = GATE_KEPT}, {KEPT_BEFORE_ROUTING, ALONE(INPUT, ARRIVING_AT_CALLED)}},
    {{.kind = GATE_KEPT, GATE_TO_LABELLED}, {KEPT_BEFORE_ROUTING, ALONE(INPUT, ARRIVING_AT_CALLED)}},
    {{.kind = GATE_KEPT, GATE_TO_PUBLISHED, .uses_iptables = true},
     {KEPT_BEFORE_ROUTING, ALONE(INPUT, ARRIVING_AT_CALLED)}},
    {{.kind = GATE_KEPT, GATE_TO_PUBLISHED},
     {KEPT_BEFORE_ROUTING, ALONE(INPUT, COPIED), ALONE(FORWARD, TRANSLATED_FROM_CALLED)}},
};
/* clang-format on */

TEST(a_call_passes_the_chains_that_the_kernel_has_not_shown_it)
{
    for (size_t i = 0; i < COUNT(rows); i++) {
        const struct gate_checks got = gate_decide_checks(&rows[i].facts);

        for (size_t k = 0; k < GATE_CHECKS_MAX; k++) {
            const struct gate_check *a = &got.items[k], *b = &rows[i].checks[k];

            if ((k < got.count) != (b->packet != GATE_NO_PACKET) || a->path != b->path ||
                a->packet != b->packet || a->passed != b->passed ||
                a->admits_undecided != b->admits_undecided)
                fail_msg("row %zu, check %zu", i, k);
        }
    }
}

TEST(an_undecided_call_is_refused)
{
    const struct gate_check usual = {0}, lenient = {.admits_undecided = true};

    CHECK(gate_check_refuses(&usual, RULESET_REFUSES));
    CHECK(gate_check_refuses(&usual, RULESET_UNDECIDED));
    CHECK(!gate_check_refuses(&usual, RULESET_ADMITS));
    CHECK(gate_check_refuses(&lenient, RULESET_REFUSES));
    CHECK(!gate_check_refuses(&lenient, RULESET_UNDECIDED));
}

static unsigned kinds_for(const struct gate_facts *f, unsigned refusing)
{
    const struct gate_port port = {.is_labelled = f->target == GATE_TO_LABELLED};

    return gate_decide_kinds(refusing, &port, f->target != GATE_TO_PROGRAM, f->uses_iptables,
                             f->is_from_filtered_bridge);
}

TEST(the_proxy_asks_about_every_call_that_a_rule_may_refuse)
{
    for (size_t i = 0; i < COUNT(rows); i++) {
        const struct gate_facts *f = &rows[i].facts;

        CHECK_INT(kinds_for(f, 0), 0);
        for (size_t k = 0; k < GATE_CHECKS_MAX && rows[i].checks[k].packet; k++) {
            if (!(kinds_for(f, BIT(rows[i].checks[k].path)) & BIT(f->kind)))
                fail_msg("row %zu, check %zu", i, k);
        }
    }
}

TEST(the_proxy_does_not_ask_where_the_kernel_judges)
{
    const struct gate_facts published = {.target = GATE_TO_PUBLISHED};

    CHECK_INT(kinds_for(&published, BIT(RULESET_OUTPUT)), BIT(GATE_FROM_HOST));
    CHECK_INT(kinds_for(&published, BIT(RULESET_INPUT) | BIT(RULESET_FORWARD)),
              BIT(GATE_FROM_CONTAINER) | BIT(GATE_KEPT));
}
