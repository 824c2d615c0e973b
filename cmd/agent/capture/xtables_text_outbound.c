/* The rules that capture outbound calls and DNS queries.
 *
 * Service addresses: a chain of 65536 rules would cost every new connection of the host a
 * millisecond, and ipset may not be there. So they are sorted, cut into chains of 32 rules, and
 * ranges of addresses jump to them, in as many levels as it takes. A range may share its last
 * address with the next one: a packet that matches nothing in one returns and tries the next.
 */
#include "cmd/agent/capture/exclude.h"
#include "cmd/agent/capture/xtables_text_parts.h"

#include <inttypes.h>
#include <stdio.h>

#include "mesh/base/mem.h"
#include "mesh/os/account.h"
#include "mesh/os/syn_user.h"

/* A chain of the tree, and the pairs below it. */
struct span {
    const struct addr *first, *last;
    unsigned chain;
};

static void add_pair(struct buf *b, const struct addr *a)
{
    char text[ADDR_TEXT_MAX];

    buf_printf(b, " -d %s/%u -p tcp -m tcp --dport %u -j " XTABLES_PREFIX "TAKE\n",
               addr_format_ip(a, text), xt_host_bits(a->family), a->port);
}

static void add_jump(struct buf *b, const struct span *s)
{
    char first[ADDR_TEXT_MAX], last[ADDR_TEXT_MAX];

    addr_format_ip(s->first, first);
    addr_format_ip(s->last, last);
    if (addr_same_ip(s->first, s->last))
        buf_printf(b, " -d %s/%u -p tcp -m tcp --dport %u:%u", first,
                   xt_host_bits(s->first->family), s->first->port, s->last->port);
    else
        buf_printf(b, " -m iprange --dst-range %s-%s", first, last);
    buf_printf(b, " -j " XTABLES_PREFIX "T%u\n", s->chain);
}

/* The tree's chains go to `chains` and `rules`; returns its top, at most XTABLES_TREE_FAN spans. */
static size_t add_tree(const struct addr *pairs, size_t count, struct span *top, struct buf *chains,
                       struct buf *rules)
{
    unsigned next = 0;
    size_t n = 0;

    for (size_t i = 0; i < count; i += XTABLES_TREE_FAN) {
        size_t end = MIN(count, i + XTABLES_TREE_FAN);

        for (size_t k = i; k < end; k++) {
            buf_printf(rules, "-A " XTABLES_PREFIX "T%u", next);
            add_pair(rules, &pairs[k]);
        }
        top[n++] = (struct span){&pairs[i], &pairs[end - 1], next++};
    }
    while (n > XTABLES_TREE_FAN) { /* each level takes the place of the one below it */
        size_t made = 0;

        for (size_t i = 0; i < n; i += XTABLES_TREE_FAN) {
            size_t end = MIN(n, i + XTABLES_TREE_FAN);

            for (size_t k = i; k < end; k++) {
                buf_printf(rules, "-A " XTABLES_PREFIX "T%u", next);
                add_jump(rules, &top[k]);
            }
            top[made++] = (struct span){top[i].first, top[end - 1].last, next++};
        }
        n = made;
    }
    for (unsigned i = 0; i < next; i++)
        buf_printf(chains, ":" XTABLES_PREFIX "T%u - [0:0]\n", i);
    return n;
}

static void add_blocks(const struct capture_plan *p, uint8_t family, const char *chain,
                       struct buf *rules)
{
    char text[ADDR_TEXT_MAX];

    for (size_t i = 0; i < p->block_count; i++) {
        const struct cidr *c = &p->blocks[i].block;

        if (c->base.family == family)
            buf_printf(rules,
                       "-A " XTABLES_PREFIX
                       "%s -d %s/%u -p tcp -m tcp --dport %u -j " XTABLES_PREFIX "TAKE\n",
                       chain, addr_format_ip(&c->base, text), c->bits, p->blocks[i].port);
    }
}

void xt_add_services(const struct capture_plan *p, uint8_t family, struct buf *chains,
                     struct buf *tree, struct buf *rules)
{
    static const char *const from[] = {"SELECT", "CONTAINERS"};
    size_t count, n = 0;
    struct addr *pairs = capture_services(p, family, &count);
    struct span *top = mem_array(count / XTABLES_TREE_FAN + 1, sizeof(*top));

    if (count > XTABLES_TREE_FAN)
        n = add_tree(pairs, count, top, chains, tree);
    for (size_t c = 0; c < (p->bridge_count > 0 ? 2 : 1); c++) {
        for (size_t i = 0; i < (n > 0 ? n : count); i++) {
            buf_printf(rules, "-A " XTABLES_PREFIX "%s", from[c]);
            if (n > 0)
                add_jump(rules, &top[i]);
            else
                add_pair(rules, &pairs[i]);
        }
        add_blocks(p, family, from[c], rules);
    }
    mem_free(top);
    mem_free(pairs);
}

static const char *heartbeats(uint8_t family)
{
    return family == 4 ? "-m recent --name weft4 --mask 0.0.0.0"
                       : "-m recent --name weft6 --mask ::";
}

/* See CAPTURE_ALIVE_S. Queries are captured until the first heartbeat has expired. */
void xt_add_heartbeat(struct buf *b, const struct capture_plan *p, uint8_t family)
{
    static const char *const protocols[] = {"udp", "tcp"};
    const char *recent = heartbeats(family);
    char text[ADDR_TEXT_MAX];

    if (p->dns_count > 0)
        buf_printf(b,
                   "-A " XTABLES_PREFIX "NAMES -o lo -p udp -m udp --dport 53 -m mark --mark %s"
                   " -m length --length %u %s --set -j DROP\n",
                   OWN(p), family == 4 ? 29 : 49, recent); /* one byte in a datagram */
    for (size_t i = 0; i < 2 * p->dns_count; i++) {
        const struct capture_dns *d = &p->dns[i / 2];

        if (d->server.family == family)
            buf_printf(
                b,
                "-A " XTABLES_PREFIX
                "NAMES -d %s/%u -p %s -m %s --dport 53 %s --rcheck %s ! --rcheck --seconds %u "
                "-j MARK --set-xmark %s\n",
                addr_format_ip(&d->server, text), xt_host_bits(family), protocols[i % 2],
                protocols[i % 2], recent, recent, CAPTURE_ALIVE_S, OWN(p));
    }
}

/* See CAPTURE_DNS_ZONE. */
void xt_add_zone(struct buf *b, const struct capture_plan *p, uint8_t family)
{
    char text[ADDR_TEXT_MAX];

    for (size_t i = 0; i < p->dns_count; i++) {
        if (p->dns[i].server.family == family && !capture_stands_in(&p->dns[i]))
            buf_printf(b,
                       "-A " XTABLES_PREFIX
                       "NAMES -d %s/%u -p udp -m udp --dport 53 -m mark ! --mark "
                       "%s -j CT --zone-orig %u\n",
                       addr_format_ip(&p->dns[i].server, text), xt_host_bits(family), OWN(p),
                       CAPTURE_DNS_ZONE);
    }
}

/* What the agent answers to containers. */
void xt_add_untracked(struct buf *b, const struct capture_plan *p)
{
    for (size_t i = 0; i < p->bridge_count; i++)
        buf_printf(b,
                   "-A " XTABLES_PREFIX "NAMES -o %s -m mark --mark %s -m addrtype ! --src-type "
                   "LOCAL -j CT --notrack\n",
                   p->bridges[i], NONE(p));
}

/* See nft_add_tracking of nft_script_outbound.c. iptables cannot undo NOTRACK, but the first CT
 * target wins. As that also keeps foreign zones and helpers from a packet, only those on lo are
 * claimed. */
void xt_add_tracking(struct buf *b, const struct capture_plan *p, uint8_t family)
{
    char text[ADDR_TEXT_MAX];

    buf_printf(b,
               "-A " XTABLES_PREFIX "NAMES -m mark --mark %s -j RETURN\n"
               "-A " XTABLES_PREFIX "NAMES -m mark --mark %s -j CT\n"
               "-A " XTABLES_PREFIX "NAMES -o lo -p tcp -m addrtype ! --src-type LOCAL -j CT\n"
               "-A " XTABLES_PREFIX "NAMES -o lo -p tcp -m addrtype ! --dst-type LOCAL -j CT\n",
               OWN(p), CALLER(p));
    for (size_t i = 0; i < p->dns_count && !p->only_guard; i++) {
        const struct capture_dns *d = &p->dns[i];

        if (d->server.family != family)
            continue;
        buf_printf(b, "-A " XTABLES_PREFIX "NAMES -d %s/%u -p tcp -m tcp --dport 53 -j CT\n",
                   addr_format_ip(&d->server, text), xt_host_bits(family));
        if (!capture_stands_in(d))
            buf_printf(b,
                       "-A " XTABLES_PREFIX "NAMES -o lo -p udp -m udp --sport %u -j CT\n"
                       "-A " XTABLES_PREFIX "NAMES -o lo -p tcp -m tcp --sport %u -j CT\n",
                       d->port, d->port);
    }
}

/* See nft_add_answers of nft_script_parts.c. */
void xt_add_answers(struct buf *b, const struct capture_plan *p, const char *chain)
{
    char match[128];

    (void)snprintf(match, sizeof(match),
                   "-A " XTABLES_PREFIX "%s -m connmark --mark %#x/%#x -m conntrack --ctdir REPLY",
                   chain, p->marks.here, p->marks.here);
    buf_printf(b, "%s -j MARK --set-xmark %s\n%s -j ACCEPT\n", match, HERE(p), match);
}

void xt_add_names(struct buf *b, const struct capture_plan *p, uint8_t family)
{
    static const char *const protocols[] = {"udp", "tcp"};
    char text[ADDR_TEXT_MAX];

    for (size_t i = 0; i < COUNT(protocols) * p->dns_count; i++) {
        const struct capture_dns *d = &p->dns[i / COUNT(protocols)];
        const char *protocol = protocols[i % COUNT(protocols)];

        if (d->server.family != family || capture_stands_in(d))
            continue;
        buf_printf(b, "-A " XTABLES_PREFIX "OUTPUT -d %s/%u -p %s -m %s --dport 53 -j ",
                   addr_format_ip(&d->server, text), xt_host_bits(family), protocol, protocol);
        if (d->at.family)
            buf_printf(b, "DNAT --to-destination [%s]:%u\n", addr_format_ip(&d->at, text), d->port);
        else
            buf_printf(b, "REDIRECT --to-ports %u\n", d->port);
    }
}

/* To nameservers for which the agent stands in. */
void xt_add_queries(struct buf *b, const struct capture_plan *p, uint8_t family, const char *chain,
                    const char *protocol, const char *rest)
{
    char text[ADDR_TEXT_MAX];

    for (size_t i = 0; i < p->dns_count && !p->only_guard; i++) {
        const struct capture_dns *d = &p->dns[i];

        if (d->server.family == family && capture_stands_in(d))
            buf_printf(b, "-A " XTABLES_PREFIX "%s -d %s/%u -p %s -m %s --dport 53 %s\n", chain,
                       addr_format_ip(&d->server, text), xt_host_bits(family), protocol, protocol,
                       rest);
    }
}

static void add_link_local(struct buf *b, uint8_t family, const char *chain)
{
    buf_printf(b, "-A " XTABLES_PREFIX "%s -d %s -j RETURN\n", chain,
               family == 4 ? CLOUD_LINK4 : CLOUD_LINK6);
    if (family == 6)
        buf_printf(b, "-A " XTABLES_PREFIX "%s -d " CLOUD_METADATA6 "/128 -j RETURN\n", chain);
}

/* The start of a rule for the TCP connections of a bypass that are not captured. */
static void add_bypassed_tcp(struct buf *b, const struct capture_bypass *x, const char *chain)
{
    char text[ADDR_TEXT_MAX];

    buf_printf(b, "-A " XTABLES_PREFIX "%s -d %s/%u -p tcp", chain,
               addr_format_ip(&x->virtual, text), xt_host_bits(x->virtual.family));
    if (x->keeps_tcp)
        buf_printf(b, " -m tcp --dport %u", CAPTURE_SSH_PORT);
    for (size_t i = 0; i < x->port_count && !x->keeps_tcp; i++)
        buf_printf(b, "%s%u", i == 0 ? " -m multiport ! --dports " : ",", x->ports[i]);
}

static void skip_bypasses(struct buf *b, const struct capture_plan *p, uint8_t family,
                          const char *chain)
{
    for (size_t i = 0; i < p->bypass_count; i++) {
        if (p->bypasses[i].virtual.family != family)
            continue;
        add_bypassed_tcp(b, &p->bypasses[i], chain);
        buf_adds(b, " -j RETURN\n");
    }
}

void xt_add_bypasses(struct buf *b, const struct capture_plan *p, uint8_t family)
{
    const struct cidr *range = family == 4 ? &p->range4 : &p->range6;
    char text[ADDR_TEXT_MAX], real[ADDR_TEXT_MAX];

    if (p->bypass_count == 0 || !range->base.family)
        return;
    addr_format_ip(&range->base, text);
    buf_printf(b, "-A " XTABLES_PREFIX "OUTPUT -d %s/%u -j " XTABLES_PREFIX "BYPASS\n", text,
               range->bits);
    for (size_t i = 0; i < p->bridge_count; i++)
        buf_printf(b,
                   "-A " XTABLES_PREFIX "PREROUTING -d %s/%u -i %s -j " XTABLES_PREFIX "BYPASS\n",
                   text, range->bits, p->bridges[i]);
    for (size_t i = 0; i < p->bypass_count; i++) {
        const struct capture_bypass *x = &p->bypasses[i];

        if (x->virtual.family != family)
            continue;
        addr_format_ip(&x->real, real);
        add_bypassed_tcp(b, x, "BYPASS");
        buf_printf(b,
                   " -j DNAT --to-destination %s\n"
                   "-A " XTABLES_PREFIX "BYPASS -d %s/%u ! -p tcp -j DNAT --to-destination %s\n",
                   real, addr_format_ip(&x->virtual, text), xt_host_bits(family), real);
    }
}

static void add_servers(struct buf *b, const struct capture_plan *p, uint8_t family,
                        const char *chain)
{
    char text[ADDR_TEXT_MAX];

    for (size_t i = 0; i < p->server_count; i++) {
        if (p->servers[i].family == family)
            buf_printf(b, "-A " XTABLES_PREFIX "%s -d %s/%u -p tcp -m tcp --dport %u -j RETURN\n",
                       chain, addr_format_ip(&p->servers[i], text), xt_host_bits(family),
                       p->servers[i].port);
    }
}

static void add_ranges(struct buf *b, const struct cidr *ranges, size_t count, uint8_t family,
                       const char *chain)
{
    char text[ADDR_TEXT_MAX];

    for (size_t i = 0; i < count; i++) {
        if (ranges[i].base.family == family)
            buf_printf(b, "-A " XTABLES_PREFIX "%s -d %s/%u -j RETURN\n", chain,
                       addr_format_ip(&ranges[i].base, text), ranges[i].bits);
    }
}

static void add_excluded(struct buf *b, const struct capture_plan *p, uint8_t family,
                         const char *chain, bool has_users)
{
    const struct capture_exclude *x = p->exclude;

    if (!x)
        return;
    for (size_t i = 0; i < x->port_count; i++)
        buf_printf(b, "-A " XTABLES_PREFIX "%s -p tcp -m tcp --dport %u:%u -j RETURN\n", chain,
                   x->ports[i].first, x->ports[i].last);
    add_ranges(b, x->ranges, x->range_count, family, chain);
    for (size_t i = 0; i < x->user_count && has_users; i++)
        buf_printf(b, "-A " XTABLES_PREFIX "%s -m owner --uid-owner %u -j RETURN\n", chain,
                   x->users[i]);
    for (size_t i = 0; i < x->group_count && has_users; i++)
        buf_printf(b, "-A " XTABLES_PREFIX "%s -m owner --gid-owner %u -j RETURN\n", chain,
                   x->groups[i]);
}

void xt_add_all(struct buf *b, const struct capture_plan *p, uint8_t family, const char *chain,
                bool has_users)
{
    const char *of_user = has_users ? " -m owner --uid-owner 0-4294967294" : "";

    buf_printf(b, "-A " XTABLES_PREFIX "%s -p tcp -m multiport --dports %u,%u -j RETURN\n", chain,
               CAPTURE_DNS_PORT, CAPTURE_DOT_PORT);
    if (family == 4)
        buf_printf(b,
                   "-A " XTABLES_PREFIX "%s -d " CLOUD_PLATFORM_AZURE "/32 -j RETURN\n"
                   "-A " XTABLES_PREFIX "%s -d " CLOUD_PLATFORM_ALIBABA "/32 -j RETURN\n",
                   chain, chain);
    buf_printf(b, "-A " XTABLES_PREFIX "%s -m addrtype --dst-type LOCAL -j RETURN\n", chain);
    add_ranges(b, p->local, p->local_count, family, chain);
    if (p->own_user && has_users)
        buf_printf(b, "-A " XTABLES_PREFIX "%s -m owner --uid-owner %" PRIu32 " -j RETURN\n", chain,
                   p->own_user);
    if (p->server_user && has_users)
        buf_printf(b, "-A " XTABLES_PREFIX "%s -m owner --uid-owner %" PRIu32 " -j RETURN\n", chain,
                   p->server_user);
    if (p->takes_all)
        buf_printf(b, "-A " XTABLES_PREFIX "%s -p tcp%s -j " XTABLES_PREFIX "TAKE\n", chain,
                   of_user);
    for (size_t i = 0; i < p->port_count && !p->takes_all; i++)
        buf_printf(b,
                   "-A " XTABLES_PREFIX "%s -p tcp -m tcp --dport %u%s -j " XTABLES_PREFIX "TAKE\n",
                   chain, p->ports[i], of_user);
}

static void add_programs(struct buf *b, uint32_t first, uint32_t last)
{
    buf_printf(b,
               "-A " XTABLES_PREFIX "USERS -m owner --uid-owner %u-%u -j TOS --set-tos %#x/%#x\n",
               first, last, SYN_TOS_PROGRAM, SYN_TOS_MASK);
}

/* See nft_add_callers. iptables cannot write the user into a SYN, so its type of service tells
 * whether the user is a person. A program can set that field itself, so it is cleared first. */
void xt_add_users(const struct capture_plan *p, struct buf *chains, struct buf *rules)
{
    if (!p->first_person)
        return;
    buf_adds(chains, ":" XTABLES_PREFIX "USERS - [0:0]\n");
    buf_printf(rules, "-A " XTABLES_PREFIX "USERS -j TOS --set-tos 0x00/%#x\n", SYN_TOS_MASK);
    add_programs(rules, 0, p->first_person - 1);
    add_programs(rules, ACCOUNT_DYNAMIC_FIRST, ACCOUNT_DYNAMIC_LAST);
    add_programs(rules, ACCOUNT_NOBODY, ACCOUNT_NOBODY);
    for (size_t i = 0; i < p->program_count; i++) {
        if (account_is_person(p->programs[i], p->first_person))
            add_programs(rules, p->programs[i], p->programs[i]);
    }
}

/* See add_save and nft_add_output of nft_script_outbound.c. No chain runs after the foreign rules,
 * so ACCEPT keeps these from the marks of packets that stay on this host. */
void xt_add_mark(struct buf *b, const struct capture_plan *p)
{
    buf_printf(b,
               "-A " XTABLES_PREFIX
               "MARK -m mark --mark %s -m conntrack --ctdir ORIGINAL -j CONNMARK "
               "--set-xmark %s\n"
               "-A " XTABLES_PREFIX "MARK -o lo -m mark --mark %s -j ACCEPT\n"
               "-A " XTABLES_PREFIX "MARK -m mark --mark %s -j RETURN\n",
               OWN(p), OWN(p), OWN(p), OWN(p));
    buf_printf(b,
               "-A " XTABLES_PREFIX "MARK -m mark --mark %s -j CONNMARK --set-xmark %s\n"
               "-A " XTABLES_PREFIX "MARK -m mark --mark %s -j ACCEPT\n",
               CALLER(p), CALLER(p), CALLER(p));
    buf_printf(b,
               "-A " XTABLES_PREFIX "MARK -p udp -m udp --dport 53 -j CONNMARK --set-xmark %s\n"
               "-A " XTABLES_PREFIX "MARK -p tcp -m connmark --mark %s -m tcp --syn -j CONNMARK "
               "--set-xmark %s\n",
               NONE(p), OWN(p), NONE(p));
    xt_add_answers(b, p, "MARK");
    buf_printf(b,
               "-A " XTABLES_PREFIX "MARK -m connmark --mark %s -j MARK --set-xmark %s\n"
               "-A " XTABLES_PREFIX "MARK -m mark --mark %s -j " XTABLES_PREFIX "SELECT\n",
               HERE(p), HERE(p), NONE(p));
    if (p->first_person) /* the second rule is for a direct call to the agent's port */
        buf_printf(b,
                   "-A " XTABLES_PREFIX "MARK -p tcp -m tcp --syn -m mark --mark %s "
                   "-j " XTABLES_PREFIX "USERS\n"
                   "-A " XTABLES_PREFIX "MARK -o lo -p tcp -m tcp --dport %u --syn "
                   "-j " XTABLES_PREFIX "USERS\n",
                   HERE(p), p->outbound_port);
    buf_printf(b, "-A " XTABLES_PREFIX "MARK -m mark --mark %s -j ACCEPT\n", HERE(p));
}

/* Begins a rule for the TCP packets to this address and port; family 0: to this host. */
void xt_begin_rule_to(struct buf *b, const char *chain, const struct addr *to)
{
    char text[ADDR_TEXT_MAX];

    buf_printf(b, "-A " XTABLES_PREFIX "%s ", chain);
    if (to->family)
        buf_printf(b, "-d %s/%u", addr_format_ip(to, text), xt_host_bits(to->family));
    else
        buf_adds(b, "-m addrtype --dst-type LOCAL");
    buf_printf(b, " -p tcp -m tcp --dport %u", to->port);
}

/* A rule for each address at which the calls of this host to a guarded container are captured. See
 * add_calls_to_containers of nft_script_outbound.c. */
void xt_add_calls_to_containers(struct buf *b, const struct capture_plan *p, uint8_t family,
                                const char *chain, const char *rest)
{
    for (size_t i = 0; i < p->published_count && !p->only_guard; i++) {
        if (p->published[i].family && p->published[i].family != family)
            continue;
        xt_begin_rule_to(b, chain, &p->published[i]);
        buf_printf(b, " %s\n", rest);
    }
    for (size_t i = 0; i < p->guarded_count && !p->only_guard; i++) {
        if (p->guarded[i].at.family != family || !p->guarded[i].takes_host)
            continue;
        xt_begin_rule_to(b, chain, &p->guarded[i].at);
        buf_printf(b, " %s\n", rest);
    }
}

/* nft_script_outbound.c has the same rules in the same order, and says why. */
void xt_add_select(struct buf *b, const struct capture_plan *p, uint8_t family)
{
    const struct cidr *range = family == 4 ? &p->range4 : &p->range6;
    char text[ADDR_TEXT_MAX];

    xt_add_queries(b, p, family, "SELECT", "udp", "-j " XTABLES_PREFIX "TAKE");
    buf_adds(b, "-A " XTABLES_PREFIX "SELECT ! -p tcp -j RETURN\n"
                "-A " XTABLES_PREFIX "SELECT -p tcp -m tcp ! --syn -j RETURN\n"
                "-A " XTABLES_PREFIX "SELECT -m conntrack --ctstate UNTRACKED -j RETURN\n"
                "-A " XTABLES_PREFIX "SELECT ! -o lo -m owner ! --socket-exists -m addrtype ! "
                "--src-type LOCAL -j RETURN\n");
    xt_add_queries(b, p, family, "SELECT", "tcp", "-j " XTABLES_PREFIX "TAKE");
    xt_add_calls_to_containers(b, p, family, "SELECT", "-j " XTABLES_PREFIX "TAKE");
    buf_printf(b,
               "-A " XTABLES_PREFIX "SELECT -p tcp -m tcp --dport %u -j RETURN\n"
               "-A " XTABLES_PREFIX "SELECT -d %s -j RETURN\n",
               CAPTURE_SSH_PORT, family == 4 ? "127.0.0.0/8" : "::1/128");
    add_link_local(b, family, "SELECT");
    if (p->only_guard)
        return;
    skip_bypasses(b, p, family, "SELECT");
    if (range->base.family)
        buf_printf(b, "-A " XTABLES_PREFIX "SELECT -d %s/%u -p tcp -j " XTABLES_PREFIX "TAKE\n",
                   addr_format_ip(&range->base, text), range->bits);
    add_servers(b, p, family, "SELECT");
    add_excluded(b, p, family, "SELECT", true);
}

/* Like those of the host (xt_add_heartbeat), they are also captured before the first heartbeat. */
static void add_container_queries(struct buf *b, const struct capture_plan *p, uint8_t family)
{
    static const char *const protocols[] = {"udp", "tcp"};
    char alive[128], starting[128];

    (void)snprintf(alive, sizeof(alive), "%s --rcheck --seconds %u -j " XTABLES_PREFIX "TAKE",
                   heartbeats(family), CAPTURE_ALIVE_S);
    (void)snprintf(starting, sizeof(starting), "%s ! --rcheck -j " XTABLES_PREFIX "TAKE",
                   heartbeats(family));
    for (size_t i = 0; i < COUNT(protocols); i++) {
        xt_add_queries(b, p, family, "CONTAINERS", protocols[i], starting);
        xt_add_queries(b, p, family, "CONTAINERS", protocols[i], alive);
    }
}

/* Which packets of containers are captured: see nft_script_containers.c. */
void xt_add_containers(struct buf *b, const struct capture_plan *p, uint8_t family)
{
    const struct cidr *range = family == 4 ? &p->range4 : &p->range6;
    char text[ADDR_TEXT_MAX];

    if (p->bridge_count == 0 || p->only_guard)
        return;
    add_container_queries(b, p, family);
    buf_printf(b,
               "-A " XTABLES_PREFIX "CONTAINERS ! -p tcp -j RETURN\n-A " XTABLES_PREFIX
               "CONTAINERS -p tcp -m tcp --dport %u -j RETURN\n",
               CAPTURE_SSH_PORT);
    skip_bypasses(b, p, family, "CONTAINERS");
    if (range->base.family)
        buf_printf(b, "-A " XTABLES_PREFIX "CONTAINERS -d %s/%u -p tcp -j " XTABLES_PREFIX "TAKE\n",
                   addr_format_ip(&range->base, text), range->bits);
    buf_adds(
        b, "-A " XTABLES_PREFIX
           "CONTAINERS -p tcp -m tcp ! --syn -m socket --transparent -j " XTABLES_PREFIX "TAKE\n"
           "-A " XTABLES_PREFIX "CONTAINERS -m conntrack --ctstate UNTRACKED -j RETURN\n"
           "-A " XTABLES_PREFIX "CONTAINERS -p tcp -m tcp --tcp-flags FIN,RST NONE -m conntrack ! "
           "--ctstate NEW -j RETURN\n");
    add_link_local(b, family, "CONTAINERS");
    for (size_t i = 0; i < p->guarded_count; i++) {
        if (p->guarded[i].at.family != family || !p->guarded[i].takes_containers)
            continue;
        xt_begin_rule_to(b, "CONTAINERS", &p->guarded[i].at);
        buf_adds(b, " --syn -j " XTABLES_PREFIX "TAKE\n");
    }
    for (size_t i = 0; i < p->local_count; i++) {
        const struct cidr *c = &p->local[i];

        addr_format_ip(&c->base, text);
        if (c->base.family == family)
            buf_printf(b, "-A " XTABLES_PREFIX "CONTAINERS -s %s/%u -d %s/%u -j RETURN\n", text,
                       c->bits, text, c->bits);
    }
    add_servers(b, p, family, "CONTAINERS");
    add_excluded(b, p, family, "CONTAINERS", false);
}
