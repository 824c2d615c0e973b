/* See xtables_text.h.
 *
 * Service addresses: a chain of 65536 rules would cost every new connection of the host a
 * millisecond, and ipset may not be there. So they are sorted, cut into chains of 32 rules, and
 * ranges of addresses jump to them, in as many levels as it takes. A range may share its last
 * address with the next one: a packet that matches nothing in one returns and tries the next.
 */
#include "cmd/agent/capture/xtables_text.h"

#include <inttypes.h>
#include <stdio.h>

#include "cmd/agent/capture/backend.h"
#include "cmd/agent/capture/exclude.h"
#include "mesh/base/mem.h"
#include "mesh/os/packet_log.h"

#define PORTS_A_RULE 15u /* what multiport takes */

const char *const xtables_table_names[] = {"raw", "mangle", "nat", "filter"};

/* ---- a plan as text ---- */

/* "0x1000/0x3000": a value under the mask, to be matched or set. */
struct masked {
    char text[24];
};

static struct masked masked(const struct capture_plan *p, uint32_t value)
{
    struct masked m;

    (void)snprintf(m.text, sizeof(m.text), "0x%" PRIx32 "/0x%" PRIx32, value, p->marks.mask);
    return m;
}

#define HERE(p)   masked(p, (p)->marks.here).text
#define OWN(p)    masked(p, (p)->marks.own).text
#define CALLER(p) masked(p, (p)->marks.caller).text
#define NONE(p)   masked(p, 0).text

static unsigned host_bits(uint8_t family)
{
    return family == 4 ? 32 : 128;
}

/* As many rules as the ports need, which stand between `before` and `after`. `accesses` is a set of
 * enum capture_access. */
static void add_ports(struct buf *b, const struct capture_plan *p, unsigned accesses,
                      const char *before, const char *after)
{
    size_t written = 0;

    for (size_t i = 0; i < p->inbound_count; i++) {
        if (!(accesses & BIT(p->inbound[i].access)))
            continue;
        if (written % PORTS_A_RULE == 0)
            buf_printf(b, "%s%s", written > 0 ? after : "", before);
        buf_printf(b, "%s%u", written % PORTS_A_RULE == 0 ? "" : ",", p->inbound[i].port);
        written++;
    }
    if (written > 0)
        buf_adds(b, after);
}

/* A chain of the tree, and the pairs below it. */
struct span {
    const struct addr *first, *last;
    unsigned chain;
};

static void add_pair(struct buf *b, const struct addr *a)
{
    char text[ADDR_TEXT_MAX];

    buf_printf(b, " -d %s/%u -p tcp -m tcp --dport %u -j " XTABLES_PREFIX "TAKE\n",
               addr_format_ip(a, text), host_bits(a->family), a->port);
}

static void add_jump(struct buf *b, const struct span *s)
{
    char first[ADDR_TEXT_MAX], last[ADDR_TEXT_MAX];

    addr_format_ip(s->first, first);
    addr_format_ip(s->last, last);
    if (addr_same_ip(s->first, s->last))
        buf_printf(b, " -d %s/%u -p tcp -m tcp --dport %u:%u", first, host_bits(s->first->family),
                   s->first->port, s->last->port);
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

static void add_services(const struct capture_plan *p, uint8_t family, struct buf *chains,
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
static void add_heartbeat(struct buf *b, const struct capture_plan *p, uint8_t family)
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
                addr_format_ip(&d->server, text), host_bits(family), protocols[i % 2],
                protocols[i % 2], recent, recent, CAPTURE_ALIVE_S, OWN(p));
    }
}

/* See CAPTURE_DNS_ZONE. */
static void add_zone(struct buf *b, const struct capture_plan *p, uint8_t family)
{
    char text[ADDR_TEXT_MAX];

    for (size_t i = 0; i < p->dns_count; i++) {
        if (p->dns[i].server.family == family && !capture_stands_in(&p->dns[i]))
            buf_printf(b,
                       "-A " XTABLES_PREFIX
                       "NAMES -d %s/%u -p udp -m udp --dport 53 -m mark ! --mark "
                       "%s -j CT --zone-orig %u\n",
                       addr_format_ip(&p->dns[i].server, text), host_bits(family), OWN(p),
                       CAPTURE_DNS_ZONE);
    }
}

/* What the agent answers to containers. */
static void add_untracked(struct buf *b, const struct capture_plan *p)
{
    for (size_t i = 0; i < p->bridge_count; i++)
        buf_printf(b,
                   "-A " XTABLES_PREFIX "NAMES -o %s -m mark --mark %s -m addrtype ! --src-type "
                   "LOCAL -j CT --notrack\n",
                   p->bridges[i], NONE(p));
}

/* See add_tracking of nft_script.c. iptables cannot undo NOTRACK, but the first CT target wins. As
 * that also keeps foreign zones and helpers from a packet, only those on lo are claimed. */
static void add_tracking(struct buf *b, const struct capture_plan *p, uint8_t family)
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
                   addr_format_ip(&d->server, text), host_bits(family));
        if (!capture_stands_in(d))
            buf_printf(b,
                       "-A " XTABLES_PREFIX "NAMES -o lo -p udp -m udp --sport %u -j CT\n"
                       "-A " XTABLES_PREFIX "NAMES -o lo -p tcp -m tcp --sport %u -j CT\n",
                       d->port, d->port);
    }
}

static void add_former_sockets(struct buf *b, const struct capture_plan *p)
{
    buf_printf(b,
               "-A " XTABLES_PREFIX "NAMES -m mark --mark %#x -j MARK --set-mark %#x\n"
               "-A " XTABLES_PREFIX "NAMES -m mark --mark %#x -j MARK --set-mark %#x\n",
               CAPTURE_FORMER_OWN, p->marks.own, CAPTURE_FORMER_CALLER, p->marks.caller);
}

/* See add_former_connections of nft_script.c. */
static void add_former_connections(struct buf *b, const struct capture_plan *p, const char *chain)
{
    static const struct {
        uint32_t mark;
        const char *direction;
    } rows[] = {{CAPTURE_FORMER_CALLER, "REPLY"}, {CAPTURE_FORMER_HERE, "ORIGINAL"}};

    for (size_t i = 0; i < COUNT(rows); i++)
        buf_printf(b,
                   "-A " XTABLES_PREFIX "%s -m connmark --mark %#x -m conntrack --ctdir %s -j MARK "
                   "--set-mark %#x\n"
                   "-A " XTABLES_PREFIX "%s -m connmark --mark %#x -j RETURN\n",
                   chain, rows[i].mark, rows[i].direction, p->marks.here, chain, rows[i].mark);
}

/* See add_answers of nft_script.c. */
static void add_answers(struct buf *b, const struct capture_plan *p, const char *chain)
{
    char match[128];

    (void)snprintf(match, sizeof(match),
                   "-A " XTABLES_PREFIX "%s -m connmark --mark %#x/%#x -m conntrack --ctdir REPLY",
                   chain, p->marks.here, p->marks.here);
    buf_printf(b, "%s -j MARK --set-xmark %s\n%s -j ACCEPT\n", match, HERE(p), match);
}

static void add_names(struct buf *b, const struct capture_plan *p, uint8_t family)
{
    static const char *const protocols[] = {"udp", "tcp"};
    char text[ADDR_TEXT_MAX];

    for (size_t i = 0; i < COUNT(protocols) * p->dns_count; i++) {
        const struct capture_dns *d = &p->dns[i / COUNT(protocols)];
        const char *protocol = protocols[i % COUNT(protocols)];

        if (d->server.family != family || capture_stands_in(d))
            continue;
        buf_printf(b, "-A " XTABLES_PREFIX "OUTPUT -d %s/%u -p %s -m %s --dport 53 -j ",
                   addr_format_ip(&d->server, text), host_bits(family), protocol, protocol);
        if (d->at.family)
            buf_printf(b, "DNAT --to-destination [%s]:%u\n", addr_format_ip(&d->at, text), d->port);
        else
            buf_printf(b, "REDIRECT --to-ports %u\n", d->port);
    }
}

/* To nameservers for which the agent stands in. */
static void add_queries(struct buf *b, const struct capture_plan *p, uint8_t family,
                        const char *chain, const char *protocol, const char *rest)
{
    char text[ADDR_TEXT_MAX];

    for (size_t i = 0; i < p->dns_count && !p->only_guard; i++) {
        const struct capture_dns *d = &p->dns[i];

        if (d->server.family == family && capture_stands_in(d))
            buf_printf(b, "-A " XTABLES_PREFIX "%s -d %s/%u -p %s -m %s --dport 53 %s\n", chain,
                       addr_format_ip(&d->server, text), host_bits(family), protocol, protocol,
                       rest);
    }
}

/* ---- what is left alone, and all the rest: nft_script.c has the same rules in the same order, and
 * says why ---- */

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
               addr_format_ip(&x->virtual, text), host_bits(x->virtual.family));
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

static void add_bypasses(struct buf *b, const struct capture_plan *p, uint8_t family)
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
                   real, addr_format_ip(&x->virtual, text), host_bits(family), real);
    }
}

static void add_servers(struct buf *b, const struct capture_plan *p, uint8_t family,
                        const char *chain)
{
    char text[ADDR_TEXT_MAX];

    for (size_t i = 0; i < p->server_count; i++) {
        if (p->servers[i].family == family)
            buf_printf(b, "-A " XTABLES_PREFIX "%s -d %s/%u -p tcp -m tcp --dport %u -j RETURN\n",
                       chain, addr_format_ip(&p->servers[i], text), host_bits(family),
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

static void add_all(struct buf *b, const struct capture_plan *p, uint8_t family, const char *chain,
                    bool has_users)
{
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
    buf_printf(b, "-A " XTABLES_PREFIX "%s -p tcp%s -j " XTABLES_PREFIX "TAKE\n", chain,
               has_users ? " -m owner --uid-owner 0-4294967294" : "");
}

/* See add_save and add_output of nft_script.c. No chain runs after the foreign rules, so ACCEPT
 * keeps these from the marks of packets that stay on this host. */
static void add_mark(struct buf *b, const struct capture_plan *p)
{
    add_former_connections(b, p, "MARK");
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
    add_answers(b, p, "MARK");
    buf_printf(b,
               "-A " XTABLES_PREFIX "MARK -m connmark --mark %s -j MARK --set-xmark %s\n"
               "-A " XTABLES_PREFIX "MARK -m mark --mark %s -j " XTABLES_PREFIX "SELECT\n"
               "-A " XTABLES_PREFIX "MARK -m mark --mark %s -j ACCEPT\n",
               HERE(p), HERE(p), NONE(p), HERE(p));
}

/* Begins a rule for the TCP packets to this address and port; family 0: to this host. */
static void begin_rule_to(struct buf *b, const char *chain, const struct addr *to)
{
    char text[ADDR_TEXT_MAX];

    buf_printf(b, "-A " XTABLES_PREFIX "%s ", chain);
    if (to->family)
        buf_printf(b, "-d %s/%u", addr_format_ip(to, text), host_bits(to->family));
    else
        buf_adds(b, "-m addrtype --dst-type LOCAL");
    buf_printf(b, " -p tcp -m tcp --dport %u", to->port);
}

/* A rule for each address at which the calls of this host to a guarded container are captured. See
 * add_calls_to_containers of nft_script.c. */
static void add_calls_to_containers(struct buf *b, const struct capture_plan *p, uint8_t family,
                                    const char *chain, const char *rest)
{
    for (size_t i = 0; i < p->published_count && !p->only_guard; i++) {
        if (p->published[i].family && p->published[i].family != family)
            continue;
        begin_rule_to(b, chain, &p->published[i]);
        buf_printf(b, " %s\n", rest);
    }
    for (size_t i = 0; i < p->guarded_count && !p->only_guard; i++) {
        if (p->guarded[i].at.family != family || !p->guarded[i].takes_host)
            continue;
        begin_rule_to(b, chain, &p->guarded[i].at);
        buf_printf(b, " %s\n", rest);
    }
}

/* nft_script.c has the same rules in the same order, and says why. */
static void add_select(struct buf *b, const struct capture_plan *p, uint8_t family)
{
    const struct cidr *range = family == 4 ? &p->range4 : &p->range6;
    char text[ADDR_TEXT_MAX];

    add_queries(b, p, family, "SELECT", "udp", "-j " XTABLES_PREFIX "TAKE");
    buf_adds(b, "-A " XTABLES_PREFIX "SELECT ! -p tcp -j RETURN\n"
                "-A " XTABLES_PREFIX "SELECT -p tcp -m tcp ! --syn -j RETURN\n"
                "-A " XTABLES_PREFIX "SELECT -m conntrack --ctstate UNTRACKED -j RETURN\n"
                "-A " XTABLES_PREFIX "SELECT ! -o lo -m owner ! --socket-exists -m addrtype ! "
                "--src-type LOCAL -j RETURN\n");
    add_queries(b, p, family, "SELECT", "tcp", "-j " XTABLES_PREFIX "TAKE");
    add_calls_to_containers(b, p, family, "SELECT", "-j " XTABLES_PREFIX "TAKE");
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

/* Like those of the host (add_heartbeat), they are also captured before the first heartbeat. */
static void add_container_queries(struct buf *b, const struct capture_plan *p, uint8_t family)
{
    static const char *const protocols[] = {"udp", "tcp"};
    char alive[128], starting[128];

    (void)snprintf(alive, sizeof(alive), "%s --rcheck --seconds %u -j " XTABLES_PREFIX "TAKE",
                   heartbeats(family), CAPTURE_ALIVE_S);
    (void)snprintf(starting, sizeof(starting), "%s ! --rcheck -j " XTABLES_PREFIX "TAKE",
                   heartbeats(family));
    for (size_t i = 0; i < COUNT(protocols); i++) {
        add_queries(b, p, family, "CONTAINERS", protocols[i], starting);
        add_queries(b, p, family, "CONTAINERS", protocols[i], alive);
    }
}

/* Which packets of containers are captured: see nft_script.c. */
static void add_containers(struct buf *b, const struct capture_plan *p, uint8_t family)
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
        begin_rule_to(b, "CONTAINERS", &p->guarded[i].at);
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

static bool has_bridges(const struct capture_plan *p)
{
    return p->bridge_count > 0 && !p->only_guard;
}

static const char *copy_to_lo(uint8_t family)
{
    return family == 4 ? "TEE --gateway 127.0.0.1" : "TEE --gateway ::1";
}

/* iptables cannot put a virtual address back once the firewall has seen the neighbour's. So the
 * SYN is copied first. The copy waits in the queue of lo while the original passes the rules for
 * forwarding, and is dropped unless the original has put its source into a list by then. */
static void add_virtual_verdict(struct buf *b, const struct capture_plan *p, uint8_t family)
{
    const struct cidr *range = family == 4 ? &p->range4 : &p->range6;
    char text[ADDR_TEXT_MAX], to[ADDR_TEXT_MAX + 8];

    if (!range->base.family)
        return;
    (void)snprintf(to, sizeof(to), "%s/%u", addr_format_ip(&range->base, text), range->bits);
    if (family == 6 && !p->neighbours[1].family && p->neighbours[0].family)
        buf_printf(b,
                   "-A " XTABLES_PREFIX "CAPTURED -d %s -j CONNMARK --set-xmark %s\n"
                   "-A " XTABLES_PREFIX "CAPTURED -d %s -j MARK --set-xmark %s\n"
                   "-A " XTABLES_PREFIX "CAPTURED -d %s -j ACCEPT\n",
                   to, NONE(p), to, NONE(p), to);
    buf_printf(b, "-A " XTABLES_PREFIX "CAPTURED -d %s -j %s\n", to, copy_to_lo(family));
    buf_printf(b,
               "-A " XTABLES_PREFIX "COPY -m conntrack --ctorigdst %s -m recent --name "
               "weft-forwarded%u --set -j DROP\n"
               "-A " XTABLES_PREFIX "COPY -d %s -m recent --name weft-forwarded%u --set -j DROP\n",
               to, family, to, family);
    buf_printf(b,
               "-A " XTABLES_PREFIX "TPROXY -d %s -i lo -p tcp -m tcp --syn -m conntrack --ctstate "
               "UNTRACKED -m recent --name weft-forwarded%u ! --rcheck --seconds 2 -j DROP\n",
               to, family);
}

/* The first copy of a neighbour's SYN: see copy_filtered of nft_script.c. */
static void copy_neighbours(struct buf *b, const struct capture_plan *p, uint8_t family)
{
    const char *const targets[] = {copy_to_lo(family), "DROP"};
    char text[ADDR_TEXT_MAX];

    for (size_t i = 0; i < p->guarded_count; i++) {
        const struct addr *at = &p->guarded[i].at;
        const struct cidr *network = p->local;

        while (network && network < p->local + p->local_count && !cidr_has(network, at))
            network++;
        if (at->family != family || !p->guarded[i].takes_containers || !network ||
            network == p->local + p->local_count)
            continue;
        begin_rule_to(b, "COPY", at);
        buf_adds(b, " -o lo -j ACCEPT\n");
        for (size_t k = 0; k < COUNT(targets); k++) {
            begin_rule_to(b, "COPY", at);
            buf_printf(b, " -s %s/%u -j %s\n", addr_format_ip(&network->base, text), network->bits,
                       targets[k]);
        }
    }
}

/* The second copy. The guard has the only chain of the input hook. */
static void copy_again(struct buf *b, const struct capture_plan *p, uint8_t family)
{
    for (size_t i = 0; i < p->guarded_count && has_bridges(p); i++) {
        if (p->guarded[i].at.family != family || !p->guarded[i].takes_containers)
            continue;
        begin_rule_to(b, "GUARD_INPUT", &p->guarded[i].at);
        buf_printf(b,
                   " -i lo -m conntrack --ctstate UNTRACKED -m mark --mark %s -j " XTABLES_PREFIX
                   "GUARD_COPY\n",
                   OWN(p));
    }
    if (has_bridges(p))
        buf_printf(b,
                   "-A " XTABLES_PREFIX "GUARD_COPY -j MARK --set-xmark %s\n"
                   "-A " XTABLES_PREFIX "GUARD_COPY -j %s\n"
                   "-A " XTABLES_PREFIX "GUARD_COPY -j DROP\n",
                   HERE(p), copy_to_lo(family));
}

static void add_starting(struct buf *b, const struct capture_plan *p, uint8_t family)
{
    char text[ADDR_TEXT_MAX];

    for (size_t i = 0; i < p->starting_count; i++)
        buf_printf(b, "-A " XTABLES_PREFIX "CAPTURED -i %s -p tcp -j " XTABLES_PREFIX "STARTING\n",
                   p->starting[i]);
    for (size_t i = 0; i < p->known_count; i++) {
        if (p->known[i].family == family)
            buf_printf(b, "-A " XTABLES_PREFIX "STARTING -s %s/%u -j RETURN\n",
                       addr_format_ip(&p->known[i], text), host_bits(family));
    }
    buf_adds(b, "-A " XTABLES_PREFIX "STARTING -j DROP\n");
}

static void add_arriving(struct buf *b, const struct capture_plan *p, uint8_t family)
{
    char text[ADDR_TEXT_MAX];

    for (size_t i = 0; i < p->starting_count; i++)
        buf_printf(b,
                   "-A " XTABLES_FORWARDED
                   " -o %s -p tcp -m tcp --tcp-flags SYN,ACK SYN -m addrtype ! "
                   "--src-type LOCAL -m mark --mark %s -j " XTABLES_PREFIX "ARRIVING\n",
                   p->starting[i], NONE(p));
    for (size_t i = 0; i < p->known_count; i++) {
        if (p->known[i].family == family)
            buf_printf(b, "-A " XTABLES_PREFIX "ARRIVING -d %s/%u -j RETURN\n",
                       addr_format_ip(&p->known[i], text), host_bits(family));
    }
    buf_adds(b, "-A " XTABLES_PREFIX "ARRIVING -j DROP\n");
}

/* See add_container_tables of nft_script.c. */
static void add_from_containers(struct buf *b, const struct capture_plan *p, uint8_t family)
{
    const char *const targets[] = {copy_to_lo(family), "DROP"};

    if (!has_bridges(p))
        return;
    for (size_t i = 0; i < p->bridge_count; i++)
        buf_printf(b,
                   "-A " XTABLES_PREFIX
                   "TPROXY -i %s -m conntrack ! --ctstate ESTABLISHED -m addrtype ! "
                   "--dst-type LOCAL -j " XTABLES_PREFIX "CONTAINERS\n",
                   p->bridges[i]);
    buf_printf(b,
               "-A " XTABLES_PREFIX "TPROXY ! -i lo -m mark --mark %s -m conntrack ! --ctstate "
               "ESTABLISHED -j " XTABLES_PREFIX "CAPTURED\n",
               HERE(p));
    for (size_t i = 0; i < COUNT(targets); i++)
        buf_printf(b,
                   "-A " XTABLES_PREFIX "CAPTURED -p tcp -m tcp ! --tcp-flags SYN,ACK SYN -j %s\n",
                   targets[i]);
    buf_adds(b, "-A " XTABLES_PREFIX "CAPTURED -m conntrack --ctstate INVALID -j DROP\n");
    add_starting(b, p, family);
    add_virtual_verdict(b, p, family);
    copy_neighbours(b, p, family);
    buf_printf(b,
               "-A " XTABLES_PREFIX "CAPTURED -j CONNMARK --set-xmark %s\n"
               "-A " XTABLES_PREFIX "CAPTURED -j MARK --set-xmark %s\n"
               "-A " XTABLES_PREFIX "CAPTURED -j ACCEPT\n",
               OWN(p), OWN(p));
    buf_printf(b,
               "-A " XTABLES_FORWARDED " -o lo -m mark --mark %s -j ACCEPT\n"
               "-A " XTABLES_FORWARDED " -m conntrack --ctstate NEW -m connmark --mark %s "
               "-m addrtype ! --src-type LOCAL -j " XTABLES_PREFIX "COPY\n"
               "-A " XTABLES_FORWARDED " -m conntrack --ctstate UNTRACKED -m mark --mark %s "
               "-m addrtype ! --src-type LOCAL -j " XTABLES_PREFIX "COPY\n"
               "-A " XTABLES_PREFIX "COPY -j MARK --set-xmark %s\n",
               HERE(p), OWN(p), OWN(p), HERE(p));
    for (size_t i = 0; i < COUNT(targets); i++)
        buf_printf(b, "-A " XTABLES_PREFIX "COPY -j %s\n", targets[i]);
    add_arriving(b, p, family);
}

/* See add_first_packets of nft_script.c. No other rule may translate these packets. */
static void add_first_packets(struct buf *b, const struct capture_plan *p, uint8_t family)
{
    const struct cidr *range = family == 4 ? &p->range4 : &p->range6;
    const struct addr *neighbour = &p->neighbours[family == 6];
    char text[ADDR_TEXT_MAX], to[ADDR_TEXT_MAX];

    if (!has_bridges(p))
        return;
    if (range->base.family && neighbour->family)
        buf_printf(b,
                   "-A " XTABLES_PREFIX
                   "PREROUTING -d %s/%u -m connmark --mark %s -j DNAT --to-destination %s\n",
                   addr_format_ip(&range->base, text), range->bits, OWN(p),
                   addr_format_ip(neighbour, to));
    buf_printf(b, "-A " XTABLES_PREFIX "PREROUTING -m connmark --mark %s -j ACCEPT\n", OWN(p));
}

/* See add_listener_checks of nft_script.c. */
static void add_listener_checks(struct buf *b, const struct capture_plan *p, uint8_t family,
                                const char *chain, const char *target)
{
    char text[ADDR_TEXT_MAX];

    for (size_t i = 0; i < p->listener_count && !p->only_guard; i++) {
        const struct addr *at = &p->listeners[i];

        if (at->family && at->family != family)
            continue;
        buf_printf(b, "-A " XTABLES_PREFIX "%s", chain);
        if (at->family)
            buf_printf(b, " -d %s/%u", addr_format_ip(at, text), host_bits(family));
        buf_printf(
            b, " -p tcp -m tcp --dport %u -m addrtype --dst-type LOCAL -j " XTABLES_PREFIX "%s\n",
            at->port, target);
    }
    buf_printf(b, "-A " XTABLES_PREFIX "%s -p tcp -m socket --nowildcard -j RETURN\n", target);
}

/* See add_refusals of nft_script.c. */
static void add_refusals(struct buf *b, const struct capture_plan *p, uint8_t family)
{
    buf_adds(b, "-A " XTABLES_PREFIX "TPROXY -p tcp -m tcp --syn -j " XTABLES_PREFIX "SYN\n");
    add_listener_checks(b, p, family, "SYN", "LISTENER");
    buf_printf(b,
               "-A " XTABLES_PREFIX "LISTENER -m mark --mark %s -j CONNMARK --set-xmark %s\n"
               "-A " XTABLES_PREFIX "LISTENER -m mark --mark %s -j MARK --set-xmark %s\n"
               "-A " XTABLES_PREFIX "LISTENER -j ACCEPT\n",
               HERE(p), NONE(p), HERE(p), NONE(p));
}

/* TPROXY ends its table, so packets are queued later, where service addresses are not known. */
static void add_queue(struct buf *b, const struct capture_plan *p, uint8_t family)
{
    const struct cidr *range = family == 4 ? &p->range4 : &p->range6;
    char text[ADDR_TEXT_MAX];

    if (p->queue == CAPTURE_QUEUE_NONE || p->only_guard)
        return;
    buf_adds(b, "-A " XTABLES_PREFIX
                "GUARD_INPUT -i lo -p tcp -m tcp --syn ! --dport 53 -m addrtype ! "
                "--dst-type LOCAL -j " XTABLES_PREFIX "GUARD_QUEUE\n");
    if (range->base.family)
        buf_printf(b, "-A " XTABLES_PREFIX "GUARD_QUEUE -d %s/%u -j RETURN\n",
                   addr_format_ip(&range->base, text), range->bits);
    buf_printf(b,
               "-A " XTABLES_PREFIX "GUARD_QUEUE -p tcp -m mark --mark %s"
               " -j REJECT --reject-with tcp-reset\n"
               "-A " XTABLES_PREFIX "GUARD_QUEUE -m mark --mark %s -j NFQUEUE --queue-num %u "
               "--queue-bypass\n",
               OWN(p), HERE(p), p->outbound_port);
}

/* See add_vrfs of nft_script.c. */
static void add_vrfs(struct buf *b, const struct capture_plan *p, uint8_t family)
{
    char text[ADDR_TEXT_MAX], match[192];

    for (size_t i = 0; i < p->vrf_count && !p->only_guard; i++) {
        if (p->vrfs[i].at.family != family)
            continue;
        (void)snprintf(match, sizeof(match),
                       "-A " XTABLES_PREFIX "TPROXY -d %s/%u -i %s -p tcp -m multiport --dports ",
                       addr_format_ip(&p->vrfs[i].at, text), host_bits(family), p->vrfs[i].name);
        add_ports(b, p, BIT(CAPTURE_GUARDED), match, " -j " XTABLES_PREFIX "INBOUND\n");
    }
}

static void add_tproxy(struct buf *b, const struct capture_plan *p, uint8_t family)
{
    const char *loopback = family == 4 ? "127.0.0.1" : "::1";

    add_former_connections(b, p, "TPROXY");
    add_answers(b, p, "TPROXY");
    buf_printf(b,
               "-A " XTABLES_PREFIX "TPROXY -i lo -m mark --mark %#x/%#x -j ACCEPT\n"
               "-A " XTABLES_PREFIX "TPROXY ! -i lo -m connmark --mark %s -j DROP\n"
               "-A " XTABLES_PREFIX "TPROXY -m connmark --mark %#x/%#x -j RETURN\n",
               p->marks.own, p->marks.own, CALLER(p), p->marks.own, p->marks.own);
    add_refusals(b, p, family);
    add_from_containers(b, p, family);
    add_queries(b, p, family, "TPROXY", "tcp", "-j RETURN");
    if (p->bridge_count > 0 && !p->only_guard)
        buf_printf(b,
                   "-A " XTABLES_PREFIX
                   "TPROXY -i lo -p tcp -m mark --mark %s -m conntrack --ctstate "
                   "UNTRACKED -j TPROXY --on-port %u --on-ip %s\n",
                   HERE(p), p->outbound_port, loopback);
    buf_printf(b,
               "-A " XTABLES_PREFIX
               "TPROXY -i lo -p tcp -m connmark --mark %s -j TPROXY --on-port %u --on-ip %s\n",
               HERE(p), p->outbound_port, loopback);
    buf_printf(b,
               "-A " XTABLES_PREFIX "TPROXY -d %s -j RETURN\n"
               "-A " XTABLES_PREFIX "TPROXY -m conntrack --ctstate DNAT -j RETURN\n",
               family == 4 ? "127.0.0.0/8" : "::1/128");
    if (!p->only_guard)
        add_ports(b, p, CAPTURE_REDIRECTED,
                  "-A " XTABLES_PREFIX
                  "TPROXY -p tcp -m addrtype --dst-type LOCAL -m multiport --dports ",
                  " -j " XTABLES_PREFIX "INBOUND\n");
    add_vrfs(b, p, family);
    /* TPROXY drops what belongs to a socket that is not the agent's. */
    buf_printf(b,
               "-A " XTABLES_PREFIX "INBOUND -p tcp -m tcp ! --syn -m socket -j RETURN\n"
               "-A " XTABLES_PREFIX "INBOUND -i lo -p tcp -m tcp ! --syn -j " XTABLES_PREFIX
               "LISTENER\n"
               "-A " XTABLES_PREFIX "INBOUND -p tcp -j TPROXY --on-port %u\n",
               p->inbound_port);
}

/* See bridges.h, and add_bridges of nft_script.c. iptables cannot rewrite a port without connection
 * tracking, so here the firewall sees the inbound port. */
static void add_bridges(struct buf *b, const struct capture_plan *p, uint8_t family)
{
    for (size_t i = 0; i < p->filtered_count; i++)
        buf_printf(
            b,
            "-A " XTABLES_PREFIX
            "PREROUTING -i %s -p tcp -m tcp --syn -m addrtype --dst-type LOCAL -j " XTABLES_PREFIX
            "BRIDGED\n",
            p->filtered[i]);
    if (p->filtered_count > 0) {
        char target[64];

        add_listener_checks(b, p, family, "BRIDGED", "NAT_LISTENER");
        buf_adds(b, "-A " XTABLES_PREFIX "NAT_LISTENER -j ACCEPT\n");
        (void)snprintf(target, sizeof(target), " -j DNAT --to-destination :%u\n", p->inbound_port);
        add_ports(b, p, CAPTURE_REDIRECTED,
                  "-A " XTABLES_PREFIX "BRIDGED -p tcp -m multiport --dports ", target);
    }
}

/* See add_own_calls of nft_script.c. */
static void add_own_calls(struct buf *b, const struct capture_plan *p, uint8_t family)
{
    char match[192];

    (void)snprintf(match, sizeof(match),
                   "-A " XTABLES_PREFIX "OUTPUT -p tcp -m mark --mark %s -m addrtype "
                   "--dst-type LOCAL -m multiport --dports ",
                   HERE(p));
    add_ports(b, p, BIT(CAPTURE_OPEN), match, " -j ACCEPT\n");
    (void)snprintf(match, sizeof(match),
                   "-A " XTABLES_PREFIX "OUTPUT ! -d %s -p tcp -m mark ! --mark %s -m addrtype "
                   "--dst-type LOCAL -m multiport --dports ",
                   family == 4 ? "127.0.0.0/8" : "::1/128", CALLER(p));
    add_ports(b, p, CAPTURE_PROTECTED, match, " -j ACCEPT\n");
}

/* See add_same_network of nft_script.c. */
static void add_same_network(struct buf *b, const struct capture_plan *p, uint8_t family)
{
    char text[ADDR_TEXT_MAX];

    for (size_t i = 0; i < p->local_count; i++) {
        const struct cidr *c = &p->local[i];

        if (c->base.family != family)
            continue;
        addr_format_ip(&c->base, text);
        buf_printf(b,
                   "-A " XTABLES_PREFIX
                   "POSTROUTING -s %s/%u -d %s/%u ! -o lo -m connmark --mark %s -j MASQUERADE\n",
                   text, c->bits, text, c->bits, CALLER(p));
    }
}

static void add_detours(struct buf *b, const struct capture_plan *p, uint8_t family)
{
    char from[ADDR_TEXT_MAX], to[ADDR_TEXT_MAX];

    for (size_t i = 0; i < p->detour_count; i++) {
        const struct capture_detour *d = &p->detours[i];

        if (d->from.family == family)
            buf_printf(b,
                       "-A " XTABLES_PREFIX "OUTPUT -d %s/%u -p tcp -m tcp --dport %u -m connmark "
                       "--mark %#x/%#x -j DNAT --to-destination %s\n",
                       addr_format_ip(&d->from, from), host_bits(family), d->from.port,
                       p->marks.own, p->marks.own, addr_format_ip(&d->to, to));
    }
}

static void add_nat(struct buf *b, const struct capture_plan *p, uint8_t family)
{
    char captured[64];

    add_detours(b, p, family);
    (void)snprintf(captured, sizeof(captured), "-m connmark --mark %s -j ACCEPT", HERE(p));
    add_calls_to_containers(b, p, family, "OUTPUT", captured);
    add_calls_to_containers(b, p, family, "POSTROUTING", captured);
    buf_printf(b, "-A " XTABLES_PREFIX "OUTPUT -m connmark --mark %s -j RETURN\n", OWN(p));
    if (!p->only_guard) {
        add_names(b, p, family);
        add_first_packets(b, p, family);
        add_bypasses(b, p, family);
        add_bridges(b, p, family);
        add_ports(b, p, CAPTURE_REDIRECTED,
                  "-A " XTABLES_PREFIX
                  "PREROUTING -p tcp -m addrtype --dst-type LOCAL -m multiport --dports ",
                  " -j ACCEPT\n");
    }
    add_own_calls(b, p, family);
    add_same_network(b, p, family);
    buf_printf(b, "-A " XTABLES_PREFIX "POSTROUTING -m connmark --mark %s -j ACCEPT\n", CALLER(p));
    buf_printf(b, "-A " XTABLES_PREFIX "POSTROUTING -o lo -m connmark --mark %s -j ACCEPT\n",
               OWN(p));
}

/* Ends a rule: it logs at most `rate` of its packets in a second. */
static void end_with_log(struct buf *b, const struct capture_plan *p, unsigned rate,
                         const char *prefix)
{
    buf_printf(b, " -m limit --limit %u/sec --limit-burst %u -j NFLOG --nflog-group %u%s%s\n", rate,
               rate, p->outbound_port, *prefix ? " --nflog-prefix " : "", prefix);
}

static void add_answer_chain(struct buf *b, const struct capture_plan *p, const char *chain,
                             const char *prefix)
{
    buf_printf(b, "-A " XTABLES_PREFIX "%s -p tcp -m tcp --tcp-flags SYN,ACK SYN,ACK", chain);
    end_with_log(b, p, CAPTURE_LOG_RATE, prefix);
    buf_printf(b, "-A " XTABLES_PREFIX "%s -p tcp -m tcp --tcp-flags PSH,ACK PSH,ACK", chain);
    end_with_log(b, p, CAPTURE_SAMPLE_RATE, prefix);
}

/* See add_log_chains and add_watched of nft_script.c. */
static void add_logs(struct buf *b, const struct capture_plan *p, uint8_t family)
{
    char text[ADDR_TEXT_MAX], from[128];

    if (!p->has_log)
        return;
    buf_adds(b, ":" XTABLES_PREFIX "GUARD_REFUSED - [0:0]\n:" XTABLES_PREFIX
                "GUARD_ANSWERED - [0:0]\n:" XTABLES_PREFIX "GUARD_TRANSLATED - [0:0]\n"
                ":" XTABLES_PREFIX "GUARD_LISTENER - [0:0]\n"
                "-A " XTABLES_PREFIX "GUARD_REFUSED -p tcp -m tcp --syn");
    end_with_log(b, p, CAPTURE_LOG_RATE, "");
    add_answer_chain(b, p, "GUARD_ANSWERED", "");
    add_answer_chain(b, p, "GUARD_TRANSLATED", PACKET_LOG_TRANSLATED);
    for (size_t i = 0; i < p->watched_count && !p->only_guard; i++) {
        const struct addr *at = &p->watched[i];

        if (!at->family)
            buf_printf(b,
                       "-A " XTABLES_PREFIX "GUARD_OUTPUT -p tcp -m tcp --sport %u -m conntrack "
                       "--ctdir REPLY -m connmark --mark %s -j " XTABLES_PREFIX "GUARD_ANSWERED\n",
                       at->port, NONE(p));
        if (at->family != family)
            continue;
        (void)snprintf(from, sizeof(from), "-s %s/%u -p tcp -m tcp --sport %u",
                       addr_format_ip(at, text), host_bits(family), at->port);
        buf_printf(b,
                   "-A " XTABLES_PREFIX "GUARD_INPUT %s -m connmark --mark %s -j " XTABLES_PREFIX
                   "GUARD_ANSWERED\n"
                   "-A " XTABLES_PREFIX
                   "GUARD_FORWARD %s -m conntrack --ctstate DNAT -j " XTABLES_PREFIX
                   "GUARD_TRANSLATED\n"
                   "-A " XTABLES_PREFIX "GUARD_FORWARD %s -j " XTABLES_PREFIX "GUARD_ANSWERED\n",
                   from, NONE(p), from, from);
    }
}

/* Adds the rule that refuses what `match` selects, after one that logs it. Held calls only wait. */
static void add_refusal(struct buf *b, const struct capture_plan *p, const char *match,
                        bool is_held)
{
    if (p->has_log && !is_held)
        buf_printf(b, "-A " XTABLES_PREFIX "%s -j " XTABLES_PREFIX "GUARD_REFUSED\n", match);
    buf_printf(b, "-A " XTABLES_PREFIX "%s -j %s\n", match,
               is_held ? "DROP" : "REJECT --reject-with tcp-reset");
}

/* nft_script.c has the same rules in the same order, and says why. */
static void add_guarded_ports(struct buf *b, const struct capture_plan *p, uint8_t family)
{
    static const char reject[] = " -j REJECT --reject-with tcp-reset\n";
    static const char to_ports[] =
        "-A " XTABLES_PREFIX "GUARD_STRICT -p tcp -m multiport --dports ";

    add_ports(b, p, CAPTURE_PROTECTED,
              "-A " XTABLES_PREFIX "GUARD_INPUT -p tcp -m multiport --dports ",
              " -j " XTABLES_PREFIX "GUARD_STRICT\n");
    buf_adds(b, "-A " XTABLES_PREFIX "GUARD_STRICT -i lo -p tcp -m tcp ! --syn -j RETURN\n");
    buf_printf(b, "-A " XTABLES_PREFIX "GUARD_STRICT -i lo -m mark ! --mark %s -j RETURN\n",
               NONE(p));
    buf_printf(b, "-A " XTABLES_PREFIX "GUARD_STRICT -i lo -d %s -j RETURN\n",
               family == 4 ? "127.0.0.0/8" : "::1/128");
    buf_adds(b, "-A " XTABLES_PREFIX "GUARD_STRICT -m conntrack --ctdir REPLY -j RETURN\n");
    add_ports(b, p, BIT(CAPTURE_HELD), to_ports, " -j DROP\n");
    if (p->has_log)
        buf_adds(b, "-A " XTABLES_PREFIX "GUARD_STRICT -p tcp -m tcp --syn -j " XTABLES_PREFIX
                    "GUARD_LISTENER\n"
                    "-A " XTABLES_PREFIX
                    "GUARD_LISTENER -p tcp -m socket --transparent --nowildcard -j RETURN\n"
                    "-A " XTABLES_PREFIX
                    "GUARD_LISTENER -p tcp -m socket --nowildcard -j " XTABLES_PREFIX
                    "GUARD_REFUSED\n");
    add_ports(b, p, BIT(CAPTURE_CLOSED), to_ports, reject);
    buf_adds(b, "-A " XTABLES_PREFIX
                "GUARD_STRICT -p tcp -m socket --transparent --nowildcard -j RETURN\n");
    buf_printf(b, "-A " XTABLES_PREFIX "GUARD_STRICT -p tcp%s", reject);
}

/* See skip_first_packets and add_guarded_containers of nft_script.c. */
static void add_guarded_containers(struct buf *b, const struct capture_plan *p, uint8_t family)
{
    char text[ADDR_TEXT_MAX];

    if (has_bridges(p))
        buf_printf(b,
                   "-A " XTABLES_PREFIX
                   "GUARD_FORWARD -m conntrack --ctstate NEW -m connmark --mark %s -j RETURN\n"
                   "-A " XTABLES_PREFIX
                   "GUARD_FORWARD -m conntrack --ctstate UNTRACKED -m mark --mark %s -j RETURN\n",
                   OWN(p), OWN(p));
    for (size_t i = 0; i < p->guarded_count; i++) {
        const struct capture_container *c = &p->guarded[i];
        char match[192];

        if (c->at.family != family)
            continue;
        (void)snprintf(match, sizeof(match), "GUARD_FORWARD -d %s/%u -p tcp -m tcp --dport %u",
                       addr_format_ip(&c->at, text), host_bits(family) - c->host_bits, c->at.port);
        add_refusal(b, p, match, c->is_held);
        if (!c->is_private)
            continue;
        (void)snprintf(match, sizeof(match),
                       "GUARD_OUTPUT -d %s/%u -p tcp -m tcp --dport %u --syn -m mark --mark %s",
                       text, host_bits(family), c->at.port, NONE(p));
        add_refusal(b, p, match, c->is_held);
        if (c->is_held)
            continue;
        begin_rule_to(b, "GUARD_OUTPUT", &c->at);
        buf_printf(b,
                   " -m mark --mark %s -m connmark --mark %s -m conntrack --ctdir ORIGINAL -j "
                   "REJECT --reject-with tcp-reset\n",
                   NONE(p), NONE(p));
    }
}

static void add_guard(struct buf *b, const struct capture_plan *p, uint8_t family)
{
    static const char *const chains[] = {"OUTPUT", "FORWARD"};
    const struct cidr *range = family == 4 ? &p->range4 : &p->range6;
    char text[ADDR_TEXT_MAX];

    if (has_bridges(p))
        buf_adds(b, ":" XTABLES_PREFIX "GUARD_COPY - [0:0]\n");
    add_logs(b, p, family);
    copy_again(b, p, family);
    add_queue(b, p, family);
    add_guarded_ports(b, p, family);
    add_guarded_containers(b, p, family);
    /* A packet to a published port of a container carries the container's port by now. */
    buf_adds(b,
             "-A " XTABLES_PREFIX
             "GUARD_FORWARD -p tcp -m conntrack --ctstate DNAT --ctdir ORIGINAL -j " XTABLES_PREFIX
             "GUARD_DNAT\n");
    if (p->bypass_count > 0 && range->base.family)
        buf_printf(b, "-A " XTABLES_PREFIX "GUARD_DNAT -m conntrack --ctorigdst %s/%u -j RETURN\n",
                   addr_format_ip(&range->base, text), range->bits);
    for (size_t i = 0; i < p->inbound_count; i++) {
        char match[64];

        (void)snprintf(match, sizeof(match), "GUARD_DNAT -p tcp -m conntrack --ctorigdstport %u",
                       p->inbound[i].port);
        if (p->inbound[i].access != CAPTURE_OPEN)
            add_refusal(b, p, match, p->inbound[i].access == CAPTURE_HELD);
    }
    buf_printf(b, "-A " XTABLES_PREFIX "GUARD_OUTPUT -m mark --mark %s -j RETURN\n", HERE(p));
    for (size_t i = 0; i < COUNT(chains) && range->base.family; i++) {
        addr_format_ip(&range->base, text);
        buf_printf(b,
                   "-A " XTABLES_PREFIX
                   "GUARD_%s -d %s/%u -p tcp -j REJECT --reject-with tcp-reset\n"
                   "-A " XTABLES_PREFIX "GUARD_%s -d %s/%u -j REJECT\n",
                   chains[i], text, range->bits, chains[i], text, range->bits);
    }
    /* See add_own_published_calls of nft_script.c. */
    buf_printf(b,
               "-A " XTABLES_PREFIX
               "GUARD_OUTPUT ! -s %s -o lo -p tcp -m tcp --syn -m conntrack --ctstate "
               "DNAT -m mark --mark 0x0/%#x -m addrtype ! "
               "--dst-type LOCAL -j " XTABLES_PREFIX "GUARD_DNAT\n",
               family == 4 ? "127.0.0.0/8" : "::1/128", p->marks.own);
}

/* See hide_from_raw_rules of nft_script.c. */
static void skip_raw_rules(struct buf *b, const struct capture_plan *p, uint8_t family)
{
    char text[ADDR_TEXT_MAX];
    bool has_chain = false;

    for (size_t i = 0; i < p->guarded_count && !p->only_guard; i++) {
        const struct capture_container *c = &p->guarded[i];

        if (c->at.family != family || !(c->takes_containers || c->takes_host))
            continue;
        if (!has_chain)
            buf_adds(b, ":" XTABLES_CAPTURED " - [0:0]\n");
        has_chain = true;
        buf_printf(b, "-A " XTABLES_CAPTURED " -d %s/%u -i lo -p tcp -m tcp --dport %u -j ACCEPT\n",
                   addr_format_ip(&c->at, text), host_bits(family), c->at.port);
    }
}

static void begin_table(struct buf *b, enum xtables_table table, const char *const *chains)
{
    buf_printf(b, "*%s\n", xtables_table_names[table]);
    for (; *chains; chains++)
        buf_printf(b, ":" XTABLES_PREFIX "%s - [0:0]\n", *chains);
}

void xtables_format(const struct capture_plan *p, uint8_t family, struct buf *out)
{
    static const char *const raw[] = {"NAMES", NULL};
    static const char *const mangle[] = {"MARK", "SELECT", "TPROXY",   "CONTAINERS", "INBOUND",
                                         "TAKE", "SYN",    "LISTENER", NULL};
    static const char *const nat[] = {"OUTPUT", "PREROUTING", "POSTROUTING", NULL};
    static const char *const filter[] = {
        "GUARD_INPUT", "GUARD_STRICT", "GUARD_FORWARD", "GUARD_OUTPUT", "GUARD_DNAT", "GUARD_QUEUE",
        NULL};
    struct buf tree, rules;

    buf_init(&tree, out->max);
    buf_init(&rules, out->max);
    begin_table(out, XTABLES_RAW, raw);
    skip_raw_rules(out, p, family);
    add_former_sockets(out, p);
    if (!p->only_guard) {
        add_heartbeat(out, p, family);
        add_zone(out, p, family);
        add_untracked(out, p);
    }
    add_tracking(out, p, family);
    buf_adds(out, "COMMIT\n");
    begin_table(out, XTABLES_MANGLE, mangle);
    if (has_bridges(p))
        buf_adds(out, ":" XTABLES_PREFIX "CAPTURED - [0:0]\n:" XTABLES_PREFIX "COPY - [0:0]\n"
                      ":" XTABLES_PREFIX "STARTING - [0:0]\n:" XTABLES_PREFIX
                      "ARRIVING - [0:0]\n:" XTABLES_FORWARDED " - [0:0]\n");
    buf_printf(&rules,
               /* See DROP_INVALID of nft_script.c. */
               "-A " XTABLES_PREFIX
               "TAKE -p tcp -m tcp --syn -m conntrack --ctstate INVALID -j DROP\n"
               "-A " XTABLES_PREFIX "TAKE -j CONNMARK --set-xmark %s\n"
               "-A " XTABLES_PREFIX "TAKE -j MARK --set-xmark %s\n",
               HERE(p), HERE(p));
    add_mark(&rules, p);
    add_select(&rules, p, family);
    add_containers(&rules, p, family);
    if (!p->only_guard)
        add_services(p, family, out, &tree, &rules);
    if (!p->only_guard && p->takes_all) {
        add_all(&rules, p, family, "SELECT", true);
        if (p->bridge_count > 0)
            add_all(&rules, p, family, "CONTAINERS", false);
    }
    add_tproxy(&rules, p, family);
    buf_add(out, buf_str(&tree));
    buf_add(out, buf_str(&rules));
    buf_adds(out, "COMMIT\n");
    begin_table(out, XTABLES_NAT, nat);
    if (p->filtered_count > 0)
        buf_adds(out,
                 ":" XTABLES_PREFIX "BRIDGED - [0:0]\n:" XTABLES_PREFIX "NAT_LISTENER - [0:0]\n");
    if (p->bypass_count > 0)
        buf_adds(out, ":" XTABLES_PREFIX "BYPASS - [0:0]\n");
    add_nat(out, p, family);
    buf_adds(out, "COMMIT\n");
    begin_table(out, XTABLES_FILTER, filter);
    add_guard(out, p, family);
    buf_adds(out, "COMMIT\n");
    out->failed |= tree.failed || rules.failed;
    buf_done(&tree);
    buf_done(&rules);
}
