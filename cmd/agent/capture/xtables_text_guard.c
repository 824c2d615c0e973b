/* The rules of the guard, which refuse calls that bypass the agent. */
#include "cmd/agent/capture/xtables_text_parts.h"

#include <stdio.h>

#include "mesh/os/packet_log.h"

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

/* See add_log_chains and add_watched of nft_script_guard.c. */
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
                       addr_format_ip(at, text), xt_host_bits(family), at->port);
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

/* nft_script_guard.c has the same rules in the same order, and says why. */
static void add_guarded_ports(struct buf *b, const struct capture_plan *p, uint8_t family)
{
    static const char reject[] = " -j REJECT --reject-with tcp-reset\n";
    static const char to_ports[] =
        "-A " XTABLES_PREFIX "GUARD_STRICT -p tcp -m multiport --dports ";

    xt_add_ports(b, p, CAPTURE_PROTECTED,
                 "-A " XTABLES_PREFIX "GUARD_INPUT -p tcp -m multiport --dports ",
                 " -j " XTABLES_PREFIX "GUARD_STRICT\n");
    buf_adds(b, "-A " XTABLES_PREFIX "GUARD_STRICT -i lo -p tcp -m tcp ! --syn -j RETURN\n");
    buf_printf(b, "-A " XTABLES_PREFIX "GUARD_STRICT -i lo -m mark ! --mark %s -j RETURN\n",
               NONE(p));
    buf_printf(b, "-A " XTABLES_PREFIX "GUARD_STRICT -i lo -d %s -j RETURN\n",
               family == 4 ? "127.0.0.0/8" : "::1/128");
    buf_adds(b, "-A " XTABLES_PREFIX "GUARD_STRICT -m conntrack --ctdir REPLY -j RETURN\n");
    xt_add_ports(b, p, BIT(CAPTURE_HELD), to_ports, " -j DROP\n");
    if (p->has_log)
        buf_adds(b, "-A " XTABLES_PREFIX "GUARD_STRICT -p tcp -m tcp --syn -j " XTABLES_PREFIX
                    "GUARD_LISTENER\n"
                    "-A " XTABLES_PREFIX
                    "GUARD_LISTENER -p tcp -m socket --transparent --nowildcard -j RETURN\n"
                    "-A " XTABLES_PREFIX
                    "GUARD_LISTENER -p tcp -m socket --nowildcard -j " XTABLES_PREFIX
                    "GUARD_REFUSED\n");
    xt_add_ports(b, p, BIT(CAPTURE_CLOSED), to_ports, reject);
    buf_adds(b, "-A " XTABLES_PREFIX
                "GUARD_STRICT -p tcp -m socket --transparent --nowildcard -j RETURN\n");
    buf_printf(b, "-A " XTABLES_PREFIX "GUARD_STRICT -p tcp%s", reject);
}

/* See skip_first_packets and add_guarded_containers of nft_script_guard.c. */
static void add_guarded_containers(struct buf *b, const struct capture_plan *p, uint8_t family)
{
    char text[ADDR_TEXT_MAX];

    if (xt_has_bridges(p))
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
                       addr_format_ip(&c->at, text), xt_host_bits(family) - c->host_bits,
                       c->at.port);
        add_refusal(b, p, match, c->is_held);
        if (!c->is_private)
            continue;
        (void)snprintf(match, sizeof(match),
                       "GUARD_OUTPUT -d %s/%u -p tcp -m tcp --dport %u --syn -m mark --mark %s",
                       text, xt_host_bits(family), c->at.port, NONE(p));
        add_refusal(b, p, match, c->is_held);
        if (c->is_held)
            continue;
        xt_begin_rule_to(b, "GUARD_OUTPUT", &c->at);
        buf_printf(b,
                   " -m mark --mark %s -m connmark --mark %s -m conntrack --ctdir ORIGINAL -j "
                   "REJECT --reject-with tcp-reset\n",
                   NONE(p), NONE(p));
    }
}

void xt_add_guard(struct buf *b, const struct capture_plan *p, uint8_t family)
{
    static const char *const chains[] = {"OUTPUT", "FORWARD"};
    const struct cidr *range = family == 4 ? &p->range4 : &p->range6;
    char text[ADDR_TEXT_MAX];

    if (xt_has_bridges(p))
        buf_adds(b, ":" XTABLES_PREFIX "GUARD_COPY - [0:0]\n");
    add_logs(b, p, family);
    xt_copy_again(b, p, family);
    xt_add_queue(b, p, family);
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
    /* See add_own_published_calls of nft_script_guard.c. */
    buf_printf(b,
               "-A " XTABLES_PREFIX
               "GUARD_OUTPUT ! -s %s -o lo -p tcp -m tcp --syn -m conntrack --ctstate "
               "DNAT -m mark --mark 0x0/%#x -m addrtype ! "
               "--dst-type LOCAL -j " XTABLES_PREFIX "GUARD_DNAT\n",
               family == 4 ? "127.0.0.0/8" : "::1/128", p->marks.own);
}
