#include "cmd/agent/ports/container_decision.h"

#include "mesh/schema/model.h"
#include "test/test.h"

/* clang-format off */
#define IP(last, p) {.family = 4, .port = (p), .ip = {172, 17, 0, (last)}}
/* clang-format on */

enum place { UNLISTED, LABELLED, PUBLISHED };

TEST(an_application_is_guarded_at_all_addresses_of_its_container)
{
    static const struct {
        enum capture_access access;
        enum place place;
        uint8_t nat_to; /* the last byte of the address to which NAT leads the port; or 0 */
        unsigned reaches;
        bool is_lost, is_direct, is_gateway, is_task;
        const char *guards;
    } rows[] = {
        {CAPTURE_CLOSED, LABELLED, .guards = "2:80 private;3:80 private;"},
        {CAPTURE_HELD, LABELLED, .guards = "2:80 private held;3:80 private held;"},
        {CAPTURE_OPEN, LABELLED, .guards = ""},
        {CAPTURE_CLOSED, LABELLED, .is_gateway = true, .guards = ""},
        {CAPTURE_CLOSED, LABELLED, 0, BIT(CONTAINER_AT_LOOPBACK), .guards = "2:80;3:80;"},
        {CAPTURE_CLOSED, LABELLED, 0, BIT(CONTAINER_AT_LOOPBACK) | BIT(CONTAINER_AT_ALL),
         .guards = "2:80 private;3:80 private;"},
        {CAPTURE_CLOSED, PUBLISHED, .guards = "2:80;3:80;"},
        {CAPTURE_CLOSED, PUBLISHED, 3, .guards = "2:80;3:80;3:80;"},
        {CAPTURE_CLOSED, PUBLISHED, 9, .guards = "9:80;"}, /* the list is out of date */
        {CAPTURE_CLOSED, PUBLISHED, 9, .is_lost = true, .guards = "2:80;3:80;9:80;"},
        {CAPTURE_CLOSED, UNLISTED, 9, .guards = "9:80;"},
        {CAPTURE_CLOSED, UNLISTED, 9, .is_task = true, .guards = "9:80 private;"},
        {CAPTURE_CLOSED, PUBLISHED, 3, .is_task = true,
         .guards = "2:80 private;3:80 private;3:80 private;"},
        {CAPTURE_CLOSED, PUBLISHED, .is_task = true, .guards = "2:80;3:80;"}, /* by docker-proxy */
        {CAPTURE_CLOSED, UNLISTED, .is_direct = true, .guards = "7:81 private;"},
        {CAPTURE_CLOSED, UNLISTED, .guards = ""},
    };
    static struct published_ports published;

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct container_binding bindings[3];
        struct container x = {
            .addresses = {IP(2, 0), IP(3, 0)}, .address_count = 2, .bindings = bindings};
        const struct local_service s = {.port = 8080,
                                        .app = IP(7, 81),
                                        .is_gateway = rows[i].is_gateway,
                                        .consul = rows[i].is_task ? STR("{}") : STR_NONE,
                                        .calls.is_set = rows[i].is_task};
        const struct container_facts f = {
            &s,
            {rows[i].place == UNLISTED ? NULL : &x, 80, rows[i].place == PUBLISHED},
            rows[i].access,
            rows[i].is_direct};
        struct capture_container guards[CONTAINER_GUARDS_MAX];
        struct buf got;
        size_t count;

        for (enum container_reach reach = 0; reach <= CONTAINER_AT_ONE; reach++) {
            if (rows[i].reaches & BIT(reach))
                bindings[x.binding_count++] = (struct container_binding){80, .reach = reach};
        }
        published.items[0] = (struct published_port){IP(8, 80), 8081, false}; /* another's */
        published.items[1] = (struct published_port){IP(rows[i].nat_to, 80), 8080, rows[i].is_lost};
        published.count = rows[i].nat_to ? 2 : 1;
        count = container_decide_guards(&f, &published, guards);
        buf_init(&got, 256);
        for (const struct capture_container *g = guards; g < guards + count; g++)
            buf_printf(&got, "%u:%u%s%s;", g->at.ip[3], g->at.port, g->is_private ? " private" : "",
                       g->is_held ? " held" : "");
        if (!str_eq(buf_str(&got), str_from(rows[i].guards)))
            fail_msg("row %zu: %.*s", i, STR_ARG(buf_str(&got)));
        buf_done(&got);
    }
}

#define USUAL .has_service = true, .is_in_network = true

TEST(a_call_to_a_container_is_captured_only_if_its_caller_is_known)
{
    static const struct {
        struct call_facts facts;
        uint16_t port;
        enum alias_fate host, containers;
    } rows[] = {
        {{USUAL, .is_private = true, .takes_neighbours = true}, 80, ALIAS_CAPTURED, ALIAS_CAPTURED},
        {{USUAL, .is_private = true}, 80, ALIAS_CAPTURED, ALIAS_REFUSED},
        {{USUAL, .takes_neighbours = true}, 80, ALIAS_IGNORED, ALIAS_CAPTURED},
        {{USUAL, .is_private = true, .may_be_relayed = true}, 80, ALIAS_REFUSED, ALIAS_REFUSED},
        {{USUAL, .is_private = true, .takes_neighbours = true}, 22, ALIAS_REFUSED, ALIAS_REFUSED},
        {{.is_in_network = true, .is_private = true, .takes_neighbours = true},
         80,
         ALIAS_REFUSED,
         ALIAS_REFUSED},
        {{.has_service = true, .is_private = true, .takes_neighbours = true},
         80,
         ALIAS_REFUSED,
         ALIAS_REFUSED},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct alias a = {.at = IP(2, rows[i].port)};

        container_decide_fates(&rows[i].facts, &a);
        if (a.host != rows[i].host || a.containers != rows[i].containers)
            fail_msg("row %zu: %d %d", i, a.host, a.containers);
    }
}

TEST(a_published_port_is_closed_if_it_leads_to_a_service_that_refuses_callers)
{
    static const struct container x = {.addresses = {IP(2, 0)}, .address_count = 1};
    static const struct container in_pod = {.addresses = {IP(2, 0)}, .address_count = 1};
    static const struct container other = {.addresses = {IP(3, 0)}, .address_count = 1};
    static const struct {
        enum container_reach reach;
        struct container_place place;
        enum capture_access access;
        enum port_claim claim;
    } rows[] = {
        {CONTAINER_AT_ALL, {&x, 80, false}, CAPTURE_CLOSED, CLAIM_CLOSED},
        {CONTAINER_AT_ALL, {&in_pod, 80, false}, CAPTURE_CLOSED, CLAIM_CLOSED},
        {CONTAINER_AT_ALL, {&x, 80, false}, CAPTURE_HELD, CLAIM_UNDECIDED},
        {CONTAINER_AT_ALL, {&x, 80, false}, CAPTURE_OPEN, CLAIM_OPEN},
        {CONTAINER_AT_ALL, {&x, 81, false}, CAPTURE_CLOSED, CLAIM_OPEN},
        {CONTAINER_AT_ALL, {&other, 80, false}, CAPTURE_CLOSED, CLAIM_OPEN},
        {CONTAINER_AT_ALL, {NULL, 80, false}, CAPTURE_CLOSED, CLAIM_OPEN},
        {CONTAINER_AT_ONE, {&x, 80, true}, CAPTURE_CLOSED, CLAIM_CLOSED},
        {CONTAINER_AT_ONE, {&x, 80, false}, CAPTURE_CLOSED, CLAIM_OPEN}, /* the guard is private */
        {CONTAINER_AT_LOOPBACK, {&x, 80, true}, CAPTURE_CLOSED, CLAIM_OPEN},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        const struct container_binding b = {80, 8080, .reach = rows[i].reach};
        const struct container_facts services[] = {
            {.place = {&other, 80, true}, .access = CAPTURE_OPEN},
            {.place = rows[i].place, .access = rows[i].access}};

        if (container_decide_claim(&x, &b, services, COUNT(services)) != rows[i].claim)
            fail_msg("row %zu", i);
    }
}

#define NOW_MS   100000
#define LONG_AGO (NOW_MS - CONTAINER_LISTENER_MS)
#define LISTENED .may_guard = true, .has_listener = true, .are_containers_known = true

TEST(a_closed_port_opens_only_for_another_use)
{
    static const struct {
        struct closed_port_facts facts;
        int64_t since_ms, since_after_ms;
        bool stays;
    } rows[] = {
        {{CLAIM_NONE, .may_guard = true, .are_containers_known = true}, LONG_AGO, 0, true},
        {{CLAIM_CLOSED, LISTENED}, LONG_AGO, 0, true},
        {{CLAIM_UNDECIDED, LISTENED}, LONG_AGO, 0, true},
        {{CLAIM_NONE, LISTENED}, 0, NOW_MS, true},
        {{CLAIM_NONE, LISTENED}, LONG_AGO + 1, LONG_AGO + 1, true},
        {{CLAIM_NONE, LISTENED}, LONG_AGO, LONG_AGO, false},
        {{CLAIM_NONE, .may_guard = true, .has_listener = true}, LONG_AGO, LONG_AGO, true},
        {{CLAIM_OPEN, .may_guard = true}, 0, 0, false},
        {{CLAIM_CLOSED, .may_guard = true, .has_other_use = true}, 0, 0, false},
        {{CLAIM_NONE, .may_guard = false}, 0, 0, false},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        int64_t since_ms = rows[i].since_ms;

        if (container_decide_stays_closed(&rows[i].facts, NOW_MS, &since_ms) != rows[i].stays ||
            since_ms != rows[i].since_after_ms)
            fail_msg("row %zu", i);
    }
}
