/* Puts the rules of a plan in order. See xtables_text.h. */
#include "cmd/agent/capture/xtables_text_parts.h"

const char *const xtables_table_names[] = {"raw", "mangle", "nat", "filter"};

/* See hide_from_raw_rules of nft_script_containers.c. Only capture brings such packets to lo. */
static void skip_raw_rules(struct buf *b, const struct capture_plan *p, uint8_t family)
{
    char text[ADDR_TEXT_MAX];
    bool has_chain = false;

    for (size_t i = 0; i < p->local_count; i++) {
        const struct cidr *c = &p->local[i];

        if (c->base.family != family)
            continue;
        if (!has_chain)
            buf_adds(b, ":" XTABLES_CAPTURED " - [0:0]\n");
        has_chain = true;
        buf_printf(b,
                   "-A " XTABLES_CAPTURED
                   " -d %s/%u -i lo -p tcp -m addrtype ! --dst-type LOCAL -j ACCEPT\n",
                   addr_format_ip(&c->base, text), c->bits);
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
    if (!p->only_guard) {
        xt_add_heartbeat(out, p, family);
        xt_add_zone(out, p, family);
        xt_add_untracked(out, p);
    }
    xt_add_tracking(out, p, family);
    buf_adds(out, "COMMIT\n");
    begin_table(out, XTABLES_MANGLE, mangle);
    if (xt_has_bridges(p))
        buf_adds(out, ":" XTABLES_PREFIX "CAPTURED - [0:0]\n:" XTABLES_PREFIX "COPY - [0:0]\n"
                      ":" XTABLES_PREFIX "STARTING - [0:0]\n:" XTABLES_PREFIX
                      "ARRIVING - [0:0]\n:" XTABLES_FORWARDED " - [0:0]\n");
    xt_add_users(p, out, &rules);
    buf_printf(&rules,
               /* See DROP_INVALID of nft_script_parts.h. */
               "-A " XTABLES_PREFIX
               "TAKE -p tcp -m tcp --syn -m conntrack --ctstate INVALID -j DROP\n"
               "-A " XTABLES_PREFIX "TAKE -j CONNMARK --set-xmark %s\n"
               "-A " XTABLES_PREFIX "TAKE -j MARK --set-xmark %s\n",
               HERE(p), HERE(p));
    xt_add_mark(&rules, p);
    xt_add_select(&rules, p, family);
    xt_add_containers(&rules, p, family);
    if (!p->only_guard)
        xt_add_services(p, family, out, &tree, &rules);
    if (!p->only_guard && (p->takes_all || p->port_count > 0)) {
        xt_add_all(&rules, p, family, "SELECT", true);
        if (p->bridge_count > 0)
            xt_add_all(&rules, p, family, "CONTAINERS", false);
    }
    xt_add_tproxy(&rules, p, family);
    buf_add(out, buf_str(&tree));
    buf_add(out, buf_str(&rules));
    buf_adds(out, "COMMIT\n");
    begin_table(out, XTABLES_NAT, nat);
    if (p->filtered_count > 0)
        buf_adds(out,
                 ":" XTABLES_PREFIX "BRIDGED - [0:0]\n:" XTABLES_PREFIX "NAT_LISTENER - [0:0]\n");
    if (p->bypass_count > 0)
        buf_adds(out, ":" XTABLES_PREFIX "BYPASS - [0:0]\n");
    xt_add_nat(out, p, family);
    buf_adds(out, "COMMIT\n");
    begin_table(out, XTABLES_FILTER, filter);
    xt_add_guard(out, p, family);
    buf_adds(out, "COMMIT\n");
    out->failed |= tree.failed || rules.failed;
    buf_done(&tree);
    buf_done(&rules);
}
