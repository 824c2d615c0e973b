#include "cmd/agent/firewall/firewall_notes.h"

#include <stdio.h>

#include "cmd/agent/capture/backend.h"
#include "cmd/agent/firewall/firewall_blocks.h"
#include "cmd/agent/firewall/firewall_report.h"
#include "cmd/agent/ruleset/ruleset.h"
#include "mesh/os/file.h"
#include "mesh/os/local_address.h"
#include "mesh/os/problems.h"

#define WHERE_BYTES 1024u

static bool misses_programs(const struct ruleset *r, enum ruleset_path path,
                            const struct conflict_query *q, struct buf *where)
{
    for (const struct addr *member = q->members; member < q->members + q->member_count; member++) {
        struct rule_packet p = firewall_packet_of_program(member, RULE_NO_USER);
        struct addr called = firewall_virtual_address(member);
        struct rule_packet passed = firewall_packet_of_program(&called, RULE_NO_USER);

        if (!p.is_to_host && ruleset_find_unapplied(r, path, &p, &passed, where))
            return true;
    }
    return false;
}

static bool misses_containers(const struct ruleset *r, const struct conflict_query *q,
                              const struct cidr *network, struct buf *where)
{
    struct addr from = firewall_first_container(network),
                called = firewall_virtual_address(&q->neighbour);
    struct rule_packet passed;

    if (from.family != 4 || !q->neighbour.family)
        return false;
    passed = firewall_packet_in_place(&from, &called, q->neighbour, q->uses_iptables);
    for (const struct addr *member = q->members; member < q->members + q->member_count; member++) {
        struct rule_packet p = passed;

        passed.to.port = passed.called.port = member->port;
        p.to = p.called = *member;
        p.is_translated = false;
        if (member->family == 4 && ruleset_find_unapplied(r, RULESET_FORWARD, &p, &passed, where))
            return true;
    }
    return false;
}

static bool has_unapplied(const struct ruleset *r, enum ruleset_path path, struct buf *room)
{
    bool has = ruleset_find_unapplied(r, path, NULL, NULL, room);

    buf_clear(room);
    return has;
}

static bool find_unapplied(const struct ruleset *r, const struct conflict_query *q,
                           struct buf *where)
{
    static const enum ruleset_path paths[] = {RULESET_OUTPUT, RULESET_POSTROUTING,
                                              RULESET_OUTPUT_NAT};
    size_t networks = has_unapplied(r, RULESET_FORWARD, where) ? q->network_count : 0;
    bool is_found = false;

    for (size_t i = 0; i < COUNT(paths) && !is_found; i++)
        is_found = has_unapplied(r, paths[i], where) && misses_programs(r, paths[i], q, where);
    for (size_t i = 0; i < networks && !is_found; i++)
        is_found = misses_containers(r, q, &q->networks[i], where);
    return is_found;
}

/* The caller arrives like a neighbour of this host; family 0: it may have any address. */
static bool limits_caller(const struct ruleset *r, const struct conflict_query *q, uint16_t port,
                          struct addr caller, struct buf *where)
{
    struct addr from = q->host, to = q->host;
    const struct gate_port *container;
    struct rule_packet p;

    to.port = port;
    container = firewall_find_port(q->containers, q->container_count, &to);
    from.ip[from.family == 4 ? 3 : 15] ^= 1;
    p = firewall_packet_arriving(&from, &to);
    p.from = caller;
    p.asks_kernel = !caller.family; /* the list of a limit lacks a caller that has not come yet */
    if (ruleset_find_unapplied(r, RULESET_PREROUTING, &p, NULL, where))
        return true;
    if ((!container || container->is_labelled) &&
        ruleset_find_unapplied(r, RULESET_INPUT, &p, NULL, where))
        return true;
    if (!container)
        return false;
    p = firewall_packet_to_port(&from, &to, container);
    p.from = caller;
    p.asks_kernel = !caller.family;
    return ruleset_find_unapplied(r, container->is_labelled ? RULESET_DOCKER_USER : RULESET_FORWARD,
                                  &p, NULL, where);
}

/* A limit that exempts all known members is meant for others. */
static bool is_limited(const struct ruleset *r, const struct conflict_query *q, uint16_t port,
                       struct buf *where)
{
    struct addr to = q->host;
    bool has_members = false, limits_member = false;

    to.port = port;
    if (!firewall_find_port(q->containers, q->container_count, &to) && !conflicts_has_port(q, port))
        return false;
    for (const struct addr *member = q->members;
         member < q->members + q->member_count && !limits_member; member++) {
        if (member->family != to.family || local_address_exists(member))
            continue;
        has_members = true;
        limits_member = limits_caller(r, q, port, *member, where);
    }
    buf_clear(where);
    return (limits_member || !has_members) && limits_caller(r, q, port, (struct addr){0}, where);
}

static void note_limits(const struct ruleset *r, const struct conflict_query *q,
                        struct problems *out)
{
    static const char hidden[] = ", and capture by iptables hides those from bridges and to "
                                 "containers";
    static const enum ruleset_path paths[] = {RULESET_PREROUTING, RULESET_INPUT, RULESET_FORWARD};
    bool has_limits = false;
    struct buf where;

    buf_init(&where, WHERE_BYTES);
    for (size_t i = 0; i < COUNT(paths) && q->host.family; i++)
        has_limits |= has_unapplied(r, paths[i], &where);
    for (unsigned port = 1; has_limits && port <= UINT16_MAX && where.n == 0; port++) {
        if (is_limited(r, q, (uint16_t)port, &where))
            problems_note(out,
                          "%.*s limits or inspects the connections to port %u, but members share, "
                          "keep and encrypt theirs%s; exempt the members from that rule, and limit "
                          "calls with a RateLimit",
                          STR_ARG(buf_str(&where)), port, q->uses_iptables ? hidden : "");
    }
    buf_done(&where);
}

/* The plugins of CNI masquerade each container by a rule of its own. */
static bool is_of_cni(const char *bridge)
{
    return str_starts(str_from(bridge), STR("cni")) || str_eq(str_from(bridge), STR("nomad"));
}

/* Podman makes a network internal by this setting. */
static bool forwards_from(const char *bridge)
{
    struct err ignored;
    struct buf text;
    char path[128];
    bool is_off;

    (void)snprintf(path, sizeof(path), "/proc/sys/net/ipv4/conf/%s/forwarding", bridge);
    buf_init(&text, WHERE_BYTES);
    is_off = file_read(path, &text, &ignored) == 0 && str_starts(buf_str(&text), STR("0"));
    buf_done(&text);
    return !is_off;
}

static bool lacks_masquerading(const struct ruleset *r, const struct conflict_query *q,
                               const struct addr *from, struct rule_packet *p)
{
    for (const struct addr *member = q->members; member < q->members + q->member_count; member++) {
        if (!firewall_admits_container(r, from, member))
            continue;
        *p = firewall_packet_forwarded(from, member);
        return !is_of_cni(p->in.name) && forwards_from(p->in.name) &&
               ruleset_judge(r, RULESET_SOURCE_NAT, p, NULL, NULL) != RULESET_REFUSES;
    }
    return false;
}

static void note_unmasqueraded(const struct ruleset *r, const struct conflict_query *q,
                               struct problems *out)
{
    struct buf names;

    buf_init(&names, WHERE_BYTES);
    for (size_t i = 0; i < q->network_count; i++) {
        struct addr from = firewall_first_container(&q->networks[i]);
        struct rule_packet p;

        if (from.family == 4 && lacks_masquerading(r, q, &from, &p))
            buf_printf(&names, "%s%s", names.n > 0 ? ", " : "", p.in.name);
    }
    if (names.n > 0)
        problems_note(out,
                      "the containers on %.*s are not masqueraded, but reach members through the "
                      "agent even if no route leads back to them; to isolate them, make the "
                      "network internal, or refuse their packets in DOCKER-USER or FORWARD",
                      STR_ARG(buf_str(&names)));
    buf_done(&names);
}

static bool redirects_containers(const struct ruleset *r, const struct conflict_query *q,
                                 const struct cidr *network, struct buf *where)
{
    struct addr from = firewall_first_container(network);
    struct rule_packet p = firewall_packet_arriving(&from, &from);

    for (const struct addr *member = q->members; member < q->members + q->member_count; member++) {
        p.to = *member;
        p.is_to_host = local_address_exists(member);
        if (member->family == from.family && !p.is_to_host &&
            ruleset_find_unapplied(r, RULESET_PREROUTING_NAT, &p, NULL, where))
            return true;
    }
    return false;
}

static void note_redirects(const struct ruleset *r, const struct conflict_query *q,
                           struct problems *out)
{
    struct buf where;
    size_t networks;

    buf_init(&where, WHERE_BYTES);
    networks = has_unapplied(r, RULESET_PREROUTING_NAT, &where) ? q->network_count : 0;
    for (size_t i = 0; i < networks && where.n == 0; i++) {
        if (redirects_containers(r, q, &q->networks[i], &where))
            problems_note(out,
                          "%.*s redirects the calls of containers to a member, but the agent takes "
                          "them first, by name and by address; use a VirtualService, or refuse "
                          "them in DOCKER-USER or FORWARD",
                          STR_ARG(buf_str(&where)));
    }
    buf_done(&where);
}

/* The kernel forwards to a published port, but delivers to the agent. */
static void note_input(const struct ruleset *r, const struct conflict_query *q,
                       struct problems *out)
{
    struct addr to = q->host;
    struct buf where;

    buf_init(&where, WHERE_BYTES);
    for (size_t i = 0; i < q->container_count && !q->uses_iptables && where.n == 0; i++) {
        struct rule_packet p;

        to.port = q->containers[i].port;
        p = firewall_packet_copied(&(struct addr){0}, &to);
        if (to.family && !q->containers[i].is_labelled &&
            ruleset_find_refusal(r, RULESET_INPUT, &p, &where))
            problems_note(out,
                          "%.*s now also applies to the published port %u, which the agent serves; "
                          "to keep it open to all, accept that port at the start of the chain",
                          STR_ARG(buf_str(&where)), to.port);
    }
    buf_done(&where);
}

/* ufw sets its policy before it fills its chains. Forwarding passes Docker's own rules first. */
static void note_reload(const struct ruleset *r, const struct conflict_query *q,
                        struct problems *out)
{
    struct addr from, to;
    struct rule_packet p;

    if (q->network_count == 0 || !q->neighbour.family)
        return;
    from = firewall_first_container(&q->networks[0]);
    to = firewall_virtual_address(&from);
    to.port = CAPTURE_DNS_PORT;
    p = firewall_packet_copied(&from, &to);
    if (ruleset_judge(r, RULESET_UFW_RELOAD, &p, NULL, NULL) == RULESET_REFUSES &&
        ruleset_judge(r, RULESET_INPUT, &p, NULL, NULL) != RULESET_REFUSES)
        problems_note(out,
                      "ufw reload drops the agent's input for a moment, and a DNS query of a "
                      "container then waits for its timeout; prevent that with iptables -I INPUT "
                      "-i lo -j ACCEPT and iptables -I INPUT -m conntrack --ctstate ESTABLISHED -j "
                      "ACCEPT, also at each boot");
}

/* See firewall_gate.h. */
static void note_unknown_rules(const struct ruleset *r, const struct conflict_query *q,
                               struct problems *out)
{
    struct buf where;

    buf_init(&where, WHERE_BYTES);
    if (ruleset_find_unknown(r, RULESET_OUTPUT, &where) ||
        (q->has_containers && ruleset_find_unknown(r, RULESET_FORWARD, &where)))
        problems_note(out,
                      "%.*s has a condition that the agent cannot compute, so it refuses the calls "
                      "by name that depend on it; " FIREWALL_UNDECIDED_REMEDY,
                      STR_ARG(buf_str(&where)));
    buf_clear(&where);
    if (find_unapplied(r, q, &where))
        problems_note(out,
                      "%.*s limits, inspects or redirects calls to a member's address, and does "
                      "not apply to calls by name; " FIREWALL_UNAPPLIED_REMEDY,
                      STR_ARG(buf_str(&where)));
    buf_done(&where);
}

void firewall_notes_find(const struct ruleset *r, const struct conflict_query *q,
                         struct problems *out)
{
    if (q->has_firewall_checks)
        note_unknown_rules(r, q, out);
    note_limits(r, q, out);
    note_input(r, q, out);
    note_reload(r, q, out);
    note_redirects(r, q, out);
    note_unmasqueraded(r, q, out);
}
