/* The rules that deliver captured packets to the agent. */
#include "cmd/agent/capture/xtables_text_parts.h"

#include <stdio.h>

/* See add_listener_checks of nft_script_inbound.c. */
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
            buf_printf(b, " -d %s/%u", addr_format_ip(at, text), xt_host_bits(family));
        buf_printf(
            b, " -p tcp -m tcp --dport %u -m addrtype --dst-type LOCAL -j " XTABLES_PREFIX "%s\n",
            at->port, target);
    }
    buf_printf(b, "-A " XTABLES_PREFIX "%s -p tcp -m socket --nowildcard -j RETURN\n", target);
}

/* See add_refusals of nft_script_inbound.c. */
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
void xt_add_queue(struct buf *b, const struct capture_plan *p, uint8_t family)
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

/* See add_vrfs of nft_script_inbound.c. */
static void add_vrfs(struct buf *b, const struct capture_plan *p, uint8_t family)
{
    char text[ADDR_TEXT_MAX], match[192];

    for (size_t i = 0; i < p->vrf_count && !p->only_guard; i++) {
        if (p->vrfs[i].at.family != family)
            continue;
        (void)snprintf(match, sizeof(match),
                       "-A " XTABLES_PREFIX "TPROXY -d %s/%u -i %s -p tcp -m multiport --dports ",
                       addr_format_ip(&p->vrfs[i].at, text), xt_host_bits(family), p->vrfs[i].name);
        xt_add_ports(b, p, BIT(CAPTURE_GUARDED), match, " -j " XTABLES_PREFIX "INBOUND\n");
    }
}

void xt_add_tproxy(struct buf *b, const struct capture_plan *p, uint8_t family)
{
    const char *loopback = family == 4 ? "127.0.0.1" : "::1";

    xt_add_answers(b, p, "TPROXY");
    buf_printf(b,
               "-A " XTABLES_PREFIX "TPROXY -i lo -m mark --mark %#x/%#x -j ACCEPT\n"
               "-A " XTABLES_PREFIX "TPROXY ! -i lo -m connmark --mark %s -j DROP\n"
               "-A " XTABLES_PREFIX "TPROXY -m connmark --mark %#x/%#x -j RETURN\n",
               p->marks.own, p->marks.own, CALLER(p), p->marks.own, p->marks.own);
    add_refusals(b, p, family);
    xt_add_from_containers(b, p, family);
    xt_add_queries(b, p, family, "TPROXY", "tcp", "-j RETURN");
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
        xt_add_ports(b, p, CAPTURE_REDIRECTED,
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

/* See bridges.h, and nft_add_bridges of nft_script_inbound.c. iptables cannot rewrite a port
 * without connection tracking, so here the firewall sees the inbound port. */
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
        xt_add_ports(b, p, CAPTURE_REDIRECTED,
                     "-A " XTABLES_PREFIX "BRIDGED -p tcp -m multiport --dports ", target);
    }
}

/* See nft_add_own_calls of nft_script_inbound.c. */
static void add_own_calls(struct buf *b, const struct capture_plan *p, uint8_t family)
{
    char match[192];

    (void)snprintf(match, sizeof(match),
                   "-A " XTABLES_PREFIX "OUTPUT -p tcp -m mark --mark %s -m addrtype "
                   "--dst-type LOCAL -m multiport --dports ",
                   HERE(p));
    xt_add_ports(b, p, BIT(CAPTURE_OPEN), match, " -j ACCEPT\n");
    (void)snprintf(match, sizeof(match),
                   "-A " XTABLES_PREFIX "OUTPUT ! -d %s -p tcp -m mark ! --mark %s -m addrtype "
                   "--dst-type LOCAL -m multiport --dports ",
                   family == 4 ? "127.0.0.0/8" : "::1/128", CALLER(p));
    xt_add_ports(b, p, CAPTURE_PROTECTED, match, " -j ACCEPT\n");
}

/* See nft_masquerade_containers of nft_script_inbound.c. */
static void masquerade_containers(struct buf *b, const struct capture_plan *p, uint8_t family)
{
    char text[ADDR_TEXT_MAX];

    for (size_t i = 0; i < p->local_count; i++) {
        const struct cidr *c = &p->local[i];

        if (c->base.family != family)
            continue;
        buf_printf(b,
                   "-A " XTABLES_PREFIX
                   "POSTROUTING -s %s/%u ! -o lo -m connmark --mark %s -j MASQUERADE\n",
                   addr_format_ip(&c->base, text), c->bits, CALLER(p));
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
                       addr_format_ip(&d->from, from), xt_host_bits(family), d->from.port,
                       p->marks.own, p->marks.own, addr_format_ip(&d->to, to));
    }
}

void xt_add_nat(struct buf *b, const struct capture_plan *p, uint8_t family)
{
    char captured[64];

    add_detours(b, p, family);
    (void)snprintf(captured, sizeof(captured), "-m connmark --mark %s -j ACCEPT", HERE(p));
    xt_add_calls_to_containers(b, p, family, "OUTPUT", captured);
    xt_add_calls_to_containers(b, p, family, "POSTROUTING", captured);
    buf_printf(b, "-A " XTABLES_PREFIX "OUTPUT -m connmark --mark %s -j RETURN\n", OWN(p));
    if (!p->only_guard) {
        xt_add_names(b, p, family);
        xt_add_first_packets(b, p, family);
        xt_add_bypasses(b, p, family);
        add_bridges(b, p, family);
        xt_add_ports(b, p, CAPTURE_REDIRECTED,
                     "-A " XTABLES_PREFIX
                     "PREROUTING -p tcp -m addrtype --dst-type LOCAL -m multiport --dports ",
                     " -j ACCEPT\n");
    }
    add_own_calls(b, p, family);
    masquerade_containers(b, p, family);
    buf_printf(b, "-A " XTABLES_PREFIX "POSTROUTING -m connmark --mark %s -j ACCEPT\n", CALLER(p));
    buf_printf(b, "-A " XTABLES_PREFIX "POSTROUTING -o lo -m connmark --mark %s -j ACCEPT\n",
               OWN(p));
}
