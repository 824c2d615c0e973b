#include "cmd/agent/capture/deputy_check.h"

#include <arpa/inet.h>
#include <net/if.h>
#include <string.h>

#include <linux/fib_rules.h>
#include <linux/inet_diag.h>
#include <linux/netfilter/ipset/ip_set.h>
#include <linux/netfilter/nf_tables.h>
#include <linux/netfilter/nfnetlink.h>
#include <linux/netfilter/nfnetlink_conntrack.h>
#include <linux/netfilter/nfnetlink_log.h>
#include <linux/netfilter/nfnetlink_queue.h>
#include <linux/netfilter_ipv4/ip_tables.h>
#include <linux/rtnetlink.h>
#include <linux/sock_diag.h>

#include "cmd/agent/capture/routes.h"
#include "mesh/os/netlink.h"

#define NF(subsystem, type) (NFNL_SUBSYS_##subsystem << 8 | (type))

/* ---- attributes ---- */

struct attributes {
    const struct nlattr *of[64];
    uint64_t seen;
};

static int note_attribute(const struct nlattr *a, void *arg)
{
    struct attributes *all = arg;

    if (nl_type(a) >= COUNT(all->of) || all->of[nl_type(a)])
        return NL_FAILED; /* of two, the kernel would take the last */
    all->of[nl_type(a)] = a;
    all->seen |= UINT64_C(1) << nl_type(a);
    return NL_MORE;
}

/* Reads the attributes after a header of that size. `allowed` has a bit for each type. */
static bool has_only(const struct nlmsghdr *h, size_t header, uint64_t allowed,
                     struct attributes *out)
{
    *out = (struct attributes){0};
    return nl_body_size(h) >= header &&
           nl_each_attribute(h, header, note_attribute, out) == NL_MORE && !(out->seen & ~allowed);
}

static bool equals(const struct nlattr *a, uint32_t value)
{
    return a && nl_size(a) == sizeof(value) && nl_u32(a) == value;
}

static bool lies_in(const struct nlattr *a, uint8_t family, uint8_t bits, const struct cidr *range)
{
    struct addr at = {.family = family == AF_INET ? 4 : 6};

    if (!a || nl_size(a) != (family == AF_INET ? 4 : 16))
        return false;
    memcpy(at.ip, nl_value(a), nl_size(a));
    return bits >= range->bits && cidr_has(range, &at);
}

static bool is_ip(uint8_t family)
{
    return family == AF_INET || family == AF_INET6;
}

/* ---- routes ---- */

static bool has_only_mtu(const struct nlattr *metrics)
{
    struct attributes a = {0};

    return !metrics ||
           (nl_each_nested(metrics, note_attribute, &a) == NL_MORE && a.seen == BIT(RTAX_MTU));
}

/* The kernel deletes only a route with the given protocol, so any range of an earlier release may
 * go. */
static bool is_own_route(const struct nlmsghdr *h, const struct capture_plan *own)
{
    const uint64_t allowed = BIT(RTA_DST) | BIT(RTA_OIF) | BIT(RTA_PREFSRC) | BIT(RTA_METRICS) |
                             BIT(RTA_TABLE) | BIT(RTA_PRIORITY);
    const struct rtmsg *r = nl_body(h);
    struct attributes a;

    if (!has_only(h, sizeof(*r), allowed, &a) || !is_ip(r->rtm_family) ||
        !has_only_mtu(a.of[RTA_METRICS]))
        return false;
    if (a.of[RTA_TABLE])
        return equals(a.of[RTA_TABLE], ROUTE_MARKED_TABLE) && r->rtm_type == RTN_LOCAL;
    if (r->rtm_table != RT_TABLE_MAIN || r->rtm_protocol != ROUTE_TAG ||
        r->rtm_type != RTN_UNICAST || !equals(a.of[RTA_OIF], ROUTE_LO_INDEX))
        return false;
    return h->nlmsg_type == RTM_DELROUTE ||
           lies_in(a.of[RTA_DST], r->rtm_family, r->rtm_dst_len,
                   r->rtm_family == AF_INET ? &own->range4 : &own->range6);
}

/* A new rule needs one of the three selectors of routes.c, or it would turn all traffic to lo.
 * Further selectors only narrow it. */
static bool is_own_rule(const struct nlmsghdr *h, const struct capture_plan *own)
{
    static const struct cidr loopback = {{.family = 4, .ip = {127}}, 8};
    static const struct cidr stand_in4 = {{.family = 4, .ip = {192, 0, 0, 8}}, 32};
    static const struct cidr stand_in6 = {{.family = 6, .ip = {1}}, 64};
    const struct fib_rule_hdr *r = nl_body(h);
    struct attributes a;

    if (!has_only(h, sizeof(*r), UINT64_MAX, &a) || !is_ip(r->family) ||
        !equals(a.of[FRA_TABLE], ROUTE_MARKED_TABLE))
        return false;
    if (h->nlmsg_type == RTM_DELRULE)
        return true;
    if (r->action != FR_ACT_TO_TBL || r->flags != 0)
        return false;
    return (equals(a.of[FRA_FWMARK], own->marks.here) &&
            equals(a.of[FRA_FWMASK], own->marks.mask)) ||
           lies_in(a.of[FRA_SRC], r->family, r->src_len, &loopback) ||
           lies_in(a.of[FRA_DST], r->family, r->dst_len,
                   r->family == AF_INET ? &stand_in4 : &stand_in6);
}

static bool is_for_routes(const struct nlmsghdr *h, const struct capture_plan *own)
{
    if (h->nlmsg_type == RTM_NEWROUTE || h->nlmsg_type == RTM_DELROUTE)
        return is_own_route(h, own);
    return (h->nlmsg_type == RTM_NEWRULE || h->nlmsg_type == RTM_DELRULE) && is_own_rule(h, own);
}

/* ---- netfilter ---- */

/* It gives the packet no new contents, no foreign mark, and no other queue. */
static bool is_plain_verdict(const struct nlmsghdr *h, const struct capture_plan *own)
{
    struct nfqnl_msg_verdict_hdr v;
    struct attributes a;

    if (!has_only(h, sizeof(struct nfgenmsg), BIT(NFQA_VERDICT_HDR) | BIT(NFQA_MARK), &a) ||
        !a.of[NFQA_VERDICT_HDR] || nl_size(a.of[NFQA_VERDICT_HDR]) != sizeof(v) ||
        (a.of[NFQA_MARK] && !equals(a.of[NFQA_MARK], htonl(own->marks.own))))
        return false;
    memcpy(&v, nl_value(a.of[NFQA_VERDICT_HDR]), sizeof(v));
    return v.verdict == htonl(NF_ACCEPT) || v.verdict == htonl(NF_DROP) ||
           v.verdict == htonl(NF_REPEAT);
}

/* Other commands choose the logger of a whole family. */
static bool binds_log(const struct nlmsghdr *h)
{
    const uint64_t allowed = BIT(NFULA_CFG_CMD) | BIT(NFULA_CFG_MODE) | BIT(NFULA_CFG_QTHRESH);
    struct attributes a;

    return has_only(h, sizeof(struct nfgenmsg), allowed, &a) && a.of[NFULA_CFG_CMD] &&
           nl_u8(a.of[NFULA_CFG_CMD]) == NFULNL_CFG_CMD_BIND;
}

static bool is_for_netfilter(const struct nlmsghdr *h, const struct capture_plan *own)
{
    const uint64_t one_flow = BIT(CTA_TUPLE_ORIG) | BIT(CTA_ID);
    const struct nfgenmsg *g = nl_body(h);
    struct attributes a;

    if (nl_body_size(h) < sizeof(*g))
        return false;
    switch (h->nlmsg_type) {
    case NF(NFTABLES, NFT_MSG_GETGEN):
    case NF(NFTABLES, NFT_MSG_GETTABLE):
    case NF(NFTABLES, NFT_MSG_GETCHAIN):
    case NF(NFTABLES, NFT_MSG_GETRULE):
    case NF(NFTABLES, NFT_MSG_GETSET):
    case NF(NFTABLES, NFT_MSG_GETSETELEM):
    case NF(IPSET, IPSET_CMD_HEADER):
    case NF(IPSET, IPSET_CMD_LIST):
    case NF(IPSET, IPSET_CMD_TEST):
    case NF(CTNETLINK, IPCTNL_MSG_CT_GET):
        return true;
    case NF(CTNETLINK, IPCTNL_MSG_CT_DELETE): /* without a tuple it would empty the table */
        return has_only(h, sizeof(*g), one_flow, &a) && a.seen == one_flow;
    case NF(QUEUE, NFQNL_MSG_VERDICT):
        return ntohs(g->res_id) == own->outbound_port && is_plain_verdict(h, own);
    case NF(QUEUE, NFQNL_MSG_CONFIG):
        return ntohs(g->res_id) == own->outbound_port;
    case NF(ULOG, NFULNL_MSG_CONFIG):
        return ntohs(g->res_id) == own->outbound_port && binds_log(h);
    default:
        return false;
    }
}

/* ---- sockets ---- */

/* The remote port does not count: a caller could choose 22 to outlast the guard. */
static bool is_for_sockets(const struct nlmsghdr *h)
{
    const struct inet_diag_req_v2 *r = nl_body(h);

    if (nl_body_size(h) != sizeof(*r) || r->sdiag_protocol != IPPROTO_TCP ||
        !is_ip(r->sdiag_family))
        return false;
    return h->nlmsg_type == SOCK_DIAG_BY_FAMILY ||
           (h->nlmsg_type == SOCK_DESTROY && ntohs(r->id.idiag_sport) != CAPTURE_SSH_PORT);
}

bool deputy_may_send(int protocol, struct str message, const struct capture_plan *own)
{
    const struct nlmsghdr *h = (const void *)message.p;

    if (message.n < sizeof(*h) || h->nlmsg_len != message.n) /* exactly one */
        return false;
    switch (protocol) {
    case NETLINK_ROUTE:
        return is_for_routes(h, own);
    case NETLINK_NETFILTER:
        return is_for_netfilter(h, own);
    case NETLINK_SOCK_DIAG:
        return is_for_sockets(h);
    default:
        return false;
    }
}

/* The requests of ip6tables have the numbers of those of iptables. */
bool deputy_may_read(const struct deputy_option *o)
{
    if (o->size == 0 || o->size > DEPUTY_BODY_BYTES)
        return false;
    if (o->name == SO_IP_SET)
        return o->level == IPPROTO_IP;
    return (o->level == IPPROTO_IP || o->level == IPPROTO_IPV6) &&
           (o->name == IPT_SO_GET_INFO || o->name == IPT_SO_GET_ENTRIES);
}
