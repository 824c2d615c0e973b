/* The matches and targets of iptables, whose options are the structures of its kernel interface. */
#include "cmd/agent/ruleset/rule_parts.h"

#include <string.h>

#include <linux/if_ether.h>
#include <linux/if_packet.h>
#include <linux/netfilter/nf_tables_compat.h>
#include <linux/netfilter/xt_addrtype.h>
#include <linux/netfilter/xt_conntrack.h>
#include <linux/netfilter/xt_iprange.h>
#include <linux/netfilter/xt_mac.h>
#include <linux/netfilter/xt_multiport.h>
#include <linux/netfilter/xt_owner.h>
#include <linux/netfilter/xt_pkttype.h>
#include <linux/netfilter/xt_recent.h>
#include <linux/netfilter/xt_set.h>
#include <linux/netfilter/xt_tcpudp.h>
#include <linux/rtnetlink.h>

static void match_tcp(struct machine *m, const struct rule_packet *p, const void *options)
{
    const struct xt_tcp *t = options;

    if (t->option)
        give_up(m);
    require(m, (t->spts[0] <= SOURCE_PORT && SOURCE_PORT <= t->spts[1]) ==
                   !(t->invflags & XT_TCP_INV_SRCPT));
    require(m, (t->dpts[0] <= p->to.port && p->to.port <= t->dpts[1]) ==
                   !(t->invflags & XT_TCP_INV_DSTPT));
    require(m, ((tcp_flags(p) & t->flg_mask) == t->flg_cmp) == !(t->invflags & XT_TCP_INV_FLAGS));
}

static void match_ports(struct machine *m, const struct rule_packet *p, const void *options)
{
    const struct xt_multiport_v1 *ports = options;
    bool has = (ports->flags != XT_MULTIPORT_SOURCE && nft_multiport_has(ports, p->to.port)) ||
               (ports->flags != XT_MULTIPORT_DESTINATION && nft_multiport_has(ports, SOURCE_PORT));

    require(m, has == !ports->invert);
}

static void match_owner(struct machine *m, const struct rule_packet *p, const void *options)
{
    const struct xt_owner_match_info *o = options;

    m->result.tests_user |= (o->match & XT_OWNER_UID) != 0;
    if (o->match & ~(XT_OWNER_UID | XT_OWNER_SOCKET))
        give_up(m);
    require(m, !(o->match & o->invert & XT_OWNER_SOCKET));
    if (p->user == RULE_NO_USER) {
        m->result.is_uncertain = true;
        lack_user(m);
    } else if (o->match & XT_OWNER_UID) {
        require(m, (o->uid_min <= p->user && p->user <= o->uid_max) == !(o->invert & XT_OWNER_UID));
    }
}

static void match_between(struct machine *m, const struct addr *a, const void *low,
                          const void *high, bool is_inverted)
{
    size_t bytes = address_bytes(a).n;

    if (bytes == 0)
        m->result.is_uncertain = true;
    else
        require(m,
                (memcmp(a->ip, low, bytes) >= 0 && memcmp(a->ip, high, bytes) <= 0) != is_inverted);
}

static void match_range(struct machine *m, const struct rule_packet *p, const void *options)
{
    const struct xt_iprange_mtinfo *r = options;

    m->result.tests_destination |= (r->flags & IPRANGE_DST) != 0;
    m->result.tests_source |= (r->flags & IPRANGE_SRC) != 0;
    if (r->flags & IPRANGE_SRC)
        match_between(m, &p->from, &r->src_min, &r->src_max, r->flags & IPRANGE_SRC_INV);
    if (r->flags & IPRANGE_DST)
        match_between(m, &p->to, &r->dst_min, &r->dst_max, r->flags & IPRANGE_DST_INV);
}

static void match_block(struct machine *m, const struct addr *a, const union nf_inet_addr *base,
                        const union nf_inet_addr *mask, bool is_inverted)
{
    union nf_inet_addr low, high;

    for (size_t i = 0; i < COUNT(low.all); i++) {
        low.all[i] = base->all[i] & mask->all[i];
        high.all[i] = base->all[i] | ~mask->all[i];
    }
    match_between(m, a, &low, &high, is_inverted);
}

static void match_connection(struct machine *m, const struct rule_packet *p, const void *options)
{
    const unsigned computed = XT_CONNTRACK_STATE | XT_CONNTRACK_STATE_ALIAS | XT_CONNTRACK_ORIGSRC |
                              XT_CONNTRACK_ORIGDST | XT_CONNTRACK_ORIGDST_PORT |
                              XT_CONNTRACK_DIRECTION;
    const struct xt_conntrack_mtinfo3 *c = options;
    const struct addr *called = called_address(p);
    unsigned state = (p->is_answer ? XT_CONNTRACK_STATE_UNTRACKED : STATE_NEW) |
                     (p->is_translated ? XT_CONNTRACK_STATE_DNAT : 0);
    unsigned flags = c->match_flags, inverted = c->invert_flags;

    m->result.tests_destination |= (flags & (XT_CONNTRACK_ORIGDST | XT_CONNTRACK_REPLSRC)) != 0;
    m->result.has_unknown_destination |= (flags & XT_CONNTRACK_REPLSRC) != 0;
    m->result.tests_source |= (flags & XT_CONNTRACK_ORIGSRC) != 0;
    if (flags & ~computed)
        give_up(m);
    if (flags & XT_CONNTRACK_STATE)
        require(m, !(c->state_mask & state) != !(inverted & XT_CONNTRACK_STATE));
    if (flags & XT_CONNTRACK_DIRECTION)
        require(m, !(inverted & XT_CONNTRACK_DIRECTION));
    if (flags & XT_CONNTRACK_ORIGSRC)
        match_block(m, &p->from, &c->origsrc_addr, &c->origsrc_mask,
                    inverted & XT_CONNTRACK_ORIGSRC);
    if (flags & XT_CONNTRACK_ORIGDST)
        match_block(m, called, &c->origdst_addr, &c->origdst_mask, inverted & XT_CONNTRACK_ORIGDST);
    if (flags & XT_CONNTRACK_ORIGDST_PORT)
        require(m, (c->origdst_port <= called->port && called->port <= c->origdst_port_high) ==
                       !(inverted & XT_CONNTRACK_ORIGDST_PORT));
}

static void match_type(struct machine *m, const struct rule_packet *p, const void *options)
{
    const struct xt_addrtype_info_v1 *t = options;

    if (t->flags & ~(unsigned)(XT_ADDRTYPE_INVERT_DEST | XT_ADDRTYPE_INVERT_SOURCE)) {
        give_up(m);
        return;
    }
    if (t->source)
        require(m, !(t->source & BIT(p->is_from_host ? RTN_LOCAL : RTN_UNICAST)) !=
                       !(t->flags & XT_ADDRTYPE_INVERT_SOURCE));
    if (t->dest)
        require(m, !(t->dest & BIT(p->is_to_host ? RTN_LOCAL : RTN_UNICAST)) !=
                       !(t->flags & XT_ADDRTYPE_INVERT_DEST));
}

static void match_packet_type(struct machine *m, const struct rule_packet *p, const void *options)
{
    const struct xt_pkttype_info *t = options;

    (void)p;
    require(m, (t->pkttype == PACKET_HOST) == !t->invert);
}

static void match_mac(struct machine *m, const struct rule_packet *p, const void *options)
{
    const struct xt_mac_info *o = options;

    if (p->has_mac)
        require(m, (memcmp(o->srcaddr, p->mac, sizeof(p->mac)) == 0) == !o->invert);
    else
        leave_out(m);
}

/* With a number of hits or seconds, a listed address matches only at some rates. */
static void match_recent(struct machine *m, const struct rule_packet *p, const void *options)
{
    const struct xt_recent_mtinfo *r = options;
    const struct addr *ip = r->side == XT_RECENT_DEST ? &p->to : &p->from;
    struct str name = {r->name, strnlen(r->name, sizeof(r->name))};
    enum set_answer answer = r->check_set & XT_RECENT_SET ? SET_HAS : SET_UNKNOWN;

    m->result.tests_destination |= ip == &p->to;
    m->result.tests_source |= ip == &p->from;
    if (answer == SET_UNKNOWN && ip->family && p->asks_kernel)
        answer = kernel_test_recent(name, ip);
    if (r->hit_count && answer != SET_LACKS)
        leave_out(m);
    else if (!ip->family || (answer == SET_HAS && r->seconds))
        m->result.is_uncertain = true;
    else if (answer == SET_UNKNOWN)
        give_up_on_destination(m);
    else
        require(m, (answer == SET_HAS) == !r->invert);
}

/* Later revisions append options for counters, which are left out. */
static void match_set(struct machine *m, const struct rule_packet *p, const void *options)
{
    const struct xt_set_info *s = options;
    const struct addr *ip = s->flags & IPSET_DIM_ONE_SRC ? &p->from : &p->to;
    bool is_source_port = s->dim <= IPSET_DIM_MAX && (s->flags & BIT(s->dim));
    enum set_answer answer = SET_UNKNOWN;

    m->result.tests_ipset = true;
    m->result.tests_destination |= ip == &p->to;
    m->result.tests_source |= ip == &p->from;
    if (ip->family == 0) {
        m->result.is_uncertain = true;
        return;
    }
    if (p->asks_kernel)
        answer = kernel_test_ipset(s->index, s->dim, ip, is_source_port ? SOURCE_PORT : p->to.port);
    if (answer == SET_UNKNOWN)
        give_up_on_destination(m);
    else
        require(m, (answer == SET_HAS) == !(s->flags & IPSET_INV_MATCH));
}

static const struct {
    const char *name;
    int64_t revision;
    size_t bytes;
    void (*match)(struct machine *m, const struct rule_packet *p, const void *options);
} matches[] = {
    {"tcp", 0, sizeof(struct xt_tcp), match_tcp},
    {"multiport", 1, sizeof(struct xt_multiport_v1), match_ports},
    {"owner", 1, sizeof(struct xt_owner_match_info), match_owner},
    {"iprange", 1, sizeof(struct xt_iprange_mtinfo), match_range},
    {"conntrack", 3, sizeof(struct xt_conntrack_mtinfo3), match_connection},
    {"addrtype", 1, sizeof(struct xt_addrtype_info_v1), match_type},
    {"pkttype", 0, sizeof(struct xt_pkttype_info), match_packet_type},
    {"mac", 0, sizeof(struct xt_mac_info), match_mac},
    {"recent", 1, sizeof(struct xt_recent_mtinfo), match_recent},
    {"set", 3, sizeof(struct xt_set_info), match_set},
    {"set", 4, sizeof(struct xt_set_info), match_set},
};

void rule_run_match(struct machine *m, struct str data)
{
    static const struct rule_packet any = {.user = RULE_NO_USER};
    struct str name = nft_name(data, NFTA_MATCH_NAME), bytes = nft_attribute(data, NFTA_MATCH_INFO);
    union {
        struct xt_conntrack_mtinfo3 conntrack;
        struct xt_recent_mtinfo recent;
    } options; /* the largest */

    for (size_t i = 0; i < COUNT(matches); i++) {
        if (!str_eq(name, str_from(matches[i].name)) || bytes.n < matches[i].bytes ||
            nft_number(data, NFTA_MATCH_REV) != matches[i].revision)
            continue;
        memcpy(&options, bytes.p, matches[i].bytes);
        matches[i].match(m, m->packet ? m->packet : &any, &options);
        m->is_mismatch &= m->packet != NULL;
        m->result.is_uncertain |= !m->packet;
        return;
    }
    if (str_has_word(STR("limit hashlimit connlimit quota statistic"), name) ||
        str_has_word(STR("string u32 length tcpmss ttl hl physdev"), name))
        leave_out(m);
    else if (str_has_word(STR("rt frag hbh dst"), name)) /* extension headers of IPv6 */
        require(m, false);
    else if (str_eq(name, STR("set")))
        give_up_on_destination(m);
    else if (!str_eq(name, STR("comment")))
        give_up(m);
}

void rule_run_target(struct machine *m, struct str data)
{
    struct str name = nft_name(data, NFTA_TARGET_NAME);

    if (str_eq(name, STR("REJECT"))) {
        decide(m, NF_DROP);
    } else if (str_has_word(STR("DNAT REDIRECT NETMAP SNAT MASQUERADE"), name)) {
        divert(m);
    } else if (str_eq(name, STR("NFQUEUE"))) {
        give_up(m);
        decide(m, NF_ACCEPT);
    }
}
