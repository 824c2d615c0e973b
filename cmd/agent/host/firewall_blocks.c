#include "cmd/agent/host/firewall_blocks.h"

#include "cmd/agent/capture/capture.h"
#include "cmd/agent/capture/ruleset.h"
#include "cmd/agent/host/firewall_packet.h"
#include "cmd/agent/host/route_lookup.h"
#include "mesh/os/local_address.h"
#include "mesh/os/problems.h"

#define EPHEMERAL_PORT 50001u
#define WHERE_BYTES    1024u

static bool refuses(const struct ruleset *r, enum ruleset_path path, const struct rule_packet *p)
{
    return ruleset_judge(r, path, p, NULL, NULL) == RULESET_REFUSES;
}

static struct addr first_container(const struct cidr *network)
{
    struct addr a = network->base;

    a.ip[a.family == 4 ? 3 : 15] |= 2;
    return a;
}

/* With the family and port of `like`. */
static struct addr virtual_address(const struct addr *like)
{
    struct cidr range = {0};

    (void)!cidr_parse(like->family == 6 ? STR(CAPTURE_RANGE6) : STR(CAPTURE_RANGE4), &range);
    range.base.port = like->port;
    return first_container(&range);
}

static bool admits_container(const struct ruleset *r, const struct addr *from,
                             const struct addr *member)
{
    struct rule_packet p;

    if (from->family != member->family)
        return false;
    p = firewall_packet_forwarded(from, member);
    return !p.is_to_host && p.out.index != p.in.index &&
           ruleset_judge(r, RULESET_FORWARD, &p, NULL, NULL) == RULESET_ADMITS;
}

static bool admits_others(const struct ruleset *r, const struct conflict_query *q,
                          struct rule_packet p)
{
    p.user = RULE_NO_USER;
    for (size_t i = 0; q->has_firewall_checks && i < q->network_count; i++) {
        struct addr from = first_container(&q->networks[i]);

        if (admits_container(r, &from, &p.to))
            return true;
    }
    return !refuses(r, RULESET_OUTPUT, &p);
}

static bool blocks_agent(const struct ruleset *r, const struct conflict_query *q,
                         const struct addr *member, struct problems *out)
{
    static const char for_copies[] = "; containers also need iptables -I OUTPUT -o lo -m conntrack "
                                     "--ctstate UNTRACKED -j ACCEPT";
    struct rule_packet own = firewall_packet_of_program(member, q->agent_user);
    char text[ADDR_TEXT_MAX];

    if (!refuses(r, RULESET_OUTPUT, &own) || !admits_others(r, q, own))
        return false;
    problems_add(out, "firewall-blocks-calls",
                 "the firewall lets some programs or containers call addresses such as %s, but not "
                 "the agent, which makes their calls to the mesh; admit it, as by %s -I OUTPUT -m "
                 "owner --uid-owner %u -j ACCEPT, or in nftables by meta skuid %u accept%s",
                 addr_format_ip(member, text), member->family == 4 ? "iptables" : "ip6tables",
                 q->agent_user, q->agent_user, q->network_count > 0 ? for_copies : "");
    return true;
}

/* A rule for established connections misses them, because they are not tracked. */
static bool blocks_answers(const struct ruleset *r, const struct conflict_query *q,
                           const struct cidr *network, struct problems *out)
{
    struct addr to = first_container(network);
    struct rule_packet p;

    to.port = EPHEMERAL_PORT;
    p = firewall_packet_of_program(&to, q->agent_user);
    p.from = (struct addr){0};
    p.is_answer = true;
    if (to.family != 4 || !refuses(r, RULESET_OUTPUT, &p))
        return false;
    problems_add(out, "firewall-blocks-calls",
                 "the firewall stops the agent's answers to the containers on %s, which then "
                 "resolve no name and reach no member; admit them, as by ufw allow out on %s or "
                 "iptables -I OUTPUT -o %s -j ACCEPT, or set containers = off in agent.ini",
                 p.out.name, p.out.name, p.out.name);
    return true;
}

static bool blocks_containers(const struct ruleset *r, const struct conflict_query *q,
                              const struct cidr *network, struct problems *out)
{
    struct addr from = first_container(network), called = virtual_address(&q->neighbour);
    struct rule_packet first;
    char text[ADDR_TEXT_MAX];

    if (from.family != 4 || !q->neighbour.family)
        return false;
    first = firewall_packet_in_place(&from, &called, q->neighbour, q->uses_iptables);
    for (const struct addr *member = q->members; member < q->members + q->member_count; member++) {
        first.to.port = first.called.port = member->port;
        if (!refuses(r, RULESET_FORWARD, &first) || !admits_container(r, &from, member))
            continue;
        problems_add(out, "firewall-blocks-calls",
                     "the firewall lets the containers on %s call %s by address, but stops their "
                     "calls by name; admit those, as by iptables -I DOCKER-USER -i %s -m conntrack "
                     "--ctorigdst " CAPTURE_RANGE4 " -j ACCEPT, and the agent applies the other "
                     "rules to them",
                     first.in.name, addr_format_ip(member, text), first.in.name);
        return true;
    }
    return false;
}

static bool lacks_route(const struct conflict_query *q, struct problems *out)
{
    char text[ADDR_TEXT_MAX];
    struct route_answer route;

    if (!q->neighbour.family || q->network_count == 0)
        return false;
    route = route_lookup(&q->neighbour, false);
    if (route.link || route.has_failed)
        return false;
    problems_add(out, "firewall-blocks-calls",
                 "the calls of containers by name are routed as if to an address beside this "
                 "host's, and none has a route; add one for %s, to which nothing is sent",
                 addr_format_ip(&q->neighbour, text));
    return true;
}

void firewall_blocks_find(const struct ruleset *r, const struct conflict_query *q,
                          struct problems *out)
{
    bool is_found = lacks_route(q, out);

    if (ruleset_may_refuse(r, RULESET_OUTPUT)) {
        for (size_t i = 0; i < q->member_count && !is_found; i++)
            is_found = blocks_agent(r, q, &q->members[i], out);
        for (size_t i = 0; i < q->network_count && !is_found; i++)
            is_found = blocks_answers(r, q, &q->networks[i], out);
    }
    for (size_t i = 0; q->has_firewall_checks && i < q->network_count && !is_found; i++)
        is_found = blocks_containers(r, q, &q->networks[i], out);
}

static bool misses_programs(const struct ruleset *r, enum ruleset_path path,
                            const struct conflict_query *q, struct buf *where)
{
    for (const struct addr *member = q->members; member < q->members + q->member_count; member++) {
        struct rule_packet p = firewall_packet_of_program(member, RULE_NO_USER);
        struct addr called = virtual_address(member);
        struct rule_packet passed = firewall_packet_of_program(&called, RULE_NO_USER);

        if (!p.is_to_host && ruleset_find_unapplied(r, path, &p, &passed, where))
            return true;
    }
    return false;
}

static bool misses_containers(const struct ruleset *r, const struct conflict_query *q,
                              const struct cidr *network, struct buf *where)
{
    struct addr from = first_container(network), called = virtual_address(&q->neighbour);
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

bool firewall_find_unapplied(const struct ruleset *r, const struct conflict_query *q,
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

static const struct gate_port *find_container(const struct conflict_query *q, unsigned port)
{
    for (const struct gate_port *c = q->containers; c < q->containers + q->container_count; c++) {
        if (c->port == port && c->container.family == q->host.family)
            return c;
    }
    return NULL;
}

/* The caller is anybody who arrives like a neighbour of this host. */
static bool is_limited(const struct ruleset *r, const struct conflict_query *q, uint16_t port,
                       struct buf *where)
{
    const struct gate_port *container = find_container(q, port);
    struct addr from = q->host, to = q->host;
    struct rule_packet p;

    if (!container && !conflicts_has_port(q, port))
        return false;
    from.ip[from.family == 4 ? 3 : 15] ^= 1;
    to.port = port;
    p = firewall_packet_arriving(&from, &to);
    p.from = (struct addr){0};
    if (ruleset_find_unapplied(r, RULESET_PREROUTING, &p, NULL, where))
        return true;
    if (!container)
        return ruleset_find_unapplied(r, RULESET_INPUT, &p, NULL, where);
    p = firewall_packet_to_port(&from, &to, container);
    p.from = (struct addr){0};
    return ruleset_find_unapplied(r, container->is_labelled ? RULESET_DOCKER_USER : RULESET_FORWARD,
                                  &p, NULL, where);
}

void firewall_note_limits(const struct ruleset *r, const struct conflict_query *q,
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

static bool lacks_masquerading(const struct ruleset *r, const struct conflict_query *q,
                               const struct addr *from, struct rule_packet *p)
{
    for (const struct addr *member = q->members; member < q->members + q->member_count; member++) {
        if (!admits_container(r, from, member))
            continue;
        *p = firewall_packet_forwarded(from, member);
        return !is_of_cni(p->in.name) && !refuses(r, RULESET_SOURCE_NAT, p);
    }
    return false;
}

void firewall_note_unmasqueraded(const struct ruleset *r, const struct conflict_query *q,
                                 struct problems *out)
{
    for (size_t i = 0; i < q->network_count; i++) {
        struct addr from = first_container(&q->networks[i]);
        struct rule_packet p;

        if (from.family != 4 || !lacks_masquerading(r, q, &from, &p))
            continue;
        problems_note(out,
                      "the containers on %s are not masqueraded, but reach members through the "
                      "agent even if no route leads back to them; to isolate them, make the "
                      "network internal, or refuse their packets in DOCKER-USER or FORWARD",
                      p.in.name);
        return;
    }
}

static bool redirects_containers(const struct ruleset *r, const struct conflict_query *q,
                                 const struct cidr *network, struct buf *where)
{
    struct addr from = first_container(network);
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

void firewall_note_redirects(const struct ruleset *r, const struct conflict_query *q,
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
