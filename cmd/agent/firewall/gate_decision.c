#include "cmd/agent/firewall/gate_decision.h"

static void add(struct gate_checks *c, enum ruleset_path path, enum gate_packet packet,
                enum gate_packet passed)
{
    assert(c->count < COUNT(c->items));
    c->items[c->count++] = (struct gate_check){path, packet, passed, false};
}

static void check_program(struct gate_checks *c)
{
    add(c, RULESET_OUTPUT, GATE_SENT_TO_ENDPOINT, GATE_SENT_TO_CALLED);
    add(c, RULESET_POSTROUTING, GATE_SENT_TO_ENDPOINT, GATE_SENT_TO_CALLED);
}

static void check_container(const struct gate_facts *f, struct gate_checks *c)
{
    if (f->is_to_host && f->target != GATE_TO_PROGRAM) {
        add(c, RULESET_DOCKER_USER, GATE_TRANSLATED_FROM_ENDPOINT, GATE_FORWARDED_IN_PLACE);
        return;
    }
    add(c, RULESET_PREROUTING, GATE_ARRIVING_AT_ENDPOINT, GATE_ARRIVING_AT_CALLED);
    if (f->is_to_host) {
        add(c, RULESET_INPUT, GATE_ARRIVING_AT_ENDPOINT, GATE_NO_PACKET);
        return;
    }
    add(c, RULESET_FORWARD, GATE_FORWARDED_TO_ENDPOINT, GATE_FORWARDED_IN_PLACE);
    add(c, RULESET_POSTROUTING, GATE_FORWARDED_TO_ENDPOINT, GATE_FORWARDED_TO_ENDPOINT);
}

/* Adds what the kernel has not judged of an inbound call. The runtime's own rules close a port that
 * is not published, so only DOCKER-USER and bans apply to a labelled container. With nftables, the
 * kernel judges a call to a published port. */
static void check_inbound(const struct gate_facts *f, struct gate_checks *c)
{
    if (f->is_from_host)
        return;
    if (f->target == GATE_TO_LABELLED) {
        add(c, RULESET_DOCKER_USER, GATE_TRANSLATED_FROM_CALLED, GATE_NO_PACKET);
        add(c, RULESET_BANS, GATE_TRANSLATED_FROM_CALLED, GATE_NO_PACKET);
    } else if (f->target == GATE_TO_PUBLISHED && f->uses_iptables && f->is_forwarded) {
        add(c, RULESET_FORWARD, GATE_TRANSLATED_FROM_CALLED, GATE_NO_PACKET);
    } else if (f->uses_iptables && f->is_from_filtered_bridge) {
        add(c, RULESET_INPUT, GATE_ARRIVING_AT_CALLED, GATE_NO_PACKET);
    }
}

/* Adds the chains that a new connection would pass. A kept one that is undecided is retired, so
 * that the kernel judges the next. Chains before routing are excepted from that: they seldom exempt
 * established connections, and firewalld's have a rule that is never computed. */
static void check_kept(const struct gate_facts *f, struct gate_checks *c)
{
    add(c, RULESET_PREROUTING, GATE_ARRIVING_AT_CALLED, GATE_NO_PACKET);
    c->items[0].admits_undecided = true;
    if (f->target == GATE_TO_PUBLISHED && !f->uses_iptables) {
        add(c, RULESET_INPUT, GATE_COPIED, GATE_NO_PACKET);
        add(c, RULESET_FORWARD, GATE_TRANSLATED_FROM_CALLED, GATE_NO_PACKET);
    } else {
        add(c, RULESET_INPUT, GATE_ARRIVING_AT_CALLED, GATE_NO_PACKET);
    }
}

struct gate_checks gate_decide_checks(const struct gate_facts *f)
{
    struct gate_checks c = {0};

    switch (f->kind) {
    case GATE_FROM_HOST:
        check_program(&c);
        break;
    case GATE_FROM_CONTAINER:
        check_container(f, &c);
        break;
    case GATE_INBOUND:
        check_inbound(f, &c);
        break;
    case GATE_KEPT:
        check_kept(f, &c);
        break;
    }
    return c;
}

bool gate_check_refuses(const struct gate_check *check, enum ruleset_verdict verdict)
{
    return verdict == RULESET_REFUSES || (verdict == RULESET_UNDECIDED && !check->admits_undecided);
}

unsigned gate_decide_kinds(unsigned refusing, const struct gate_port *ports, size_t port_count,
                           bool uses_iptables, bool has_filtered_bridges)
{
    const unsigned arriving = BIT(RULESET_PREROUTING) | BIT(RULESET_INPUT) | BIT(RULESET_FORWARD);
    unsigned kinds = 0, inbound = has_filtered_bridges ? BIT(RULESET_INPUT) : 0;

    for (size_t i = 0; i < port_count; i++) {
        if (ports[i].is_labelled)
            inbound |= BIT(RULESET_DOCKER_USER) | BIT(RULESET_BANS);
        else if (uses_iptables)
            inbound |= BIT(RULESET_FORWARD);
    }
    if (refusing & (BIT(RULESET_OUTPUT) | BIT(RULESET_POSTROUTING)))
        kinds |= BIT(GATE_FROM_HOST);
    if (refusing & ~(unsigned)BIT(RULESET_OUTPUT))
        kinds |= BIT(GATE_FROM_CONTAINER);
    if (refusing & inbound)
        kinds |= BIT(GATE_INBOUND);
    if (refusing & arriving)
        kinds |= BIT(GATE_KEPT);
    return kinds;
}
