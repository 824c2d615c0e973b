/* What the deputy refuses, each beside its nearest message that passes. */
#include "cmd/agent/capture/deputy_check.h"

#include <arpa/inet.h>
#include <net/if.h>

#include <linux/fib_rules.h>
#include <linux/inet_diag.h>
#include <linux/netfilter/nf_tables.h>
#include <linux/netfilter/nfnetlink.h>
#include <linux/netfilter/nfnetlink_conntrack.h>
#include <linux/netfilter/nfnetlink_queue.h>
#include <linux/netfilter_ipv4/ip_tables.h>
#include <linux/rtnetlink.h>
#include <linux/sock_diag.h>

#include "cmd/agent/capture/routes.h"
#include "mesh/os/netlink.h"
#include "test/test.h"

static _Alignas(struct nlmsghdr) char room[512];
static struct nlmsghdr *message;

static void *begin(unsigned type, size_t header)
{
    message = nl_begin(room);
    message->nlmsg_type = (uint16_t)type;
    return nl_add_header(message, header);
}

static bool passes_with(int protocol, size_t more_bytes)
{
    struct capture_plan own;

    capture_plan_init(&own);
    return deputy_may_send(protocol, (struct str){room, message->nlmsg_len + more_bytes}, &own);
}

static bool passes(int protocol)
{
    return passes_with(protocol, 0);
}

TEST(nftables_is_only_read)
{
    begin(NFNL_SUBSYS_NFTABLES << 8 | NFT_MSG_GETRULE, sizeof(struct nfgenmsg));
    CHECK(passes(NETLINK_NETFILTER));
    CHECK(!passes_with(NETLINK_NETFILTER, 20)); /* room for a second message */
    CHECK(!passes(NETLINK_XFRM));
    begin(NFNL_SUBSYS_NFTABLES << 8 | NFT_MSG_NEWRULE, sizeof(struct nfgenmsg));
    CHECK(!passes(NETLINK_NETFILTER));
    begin(NFNL_MSG_BATCH_BEGIN, sizeof(struct nfgenmsg));
    CHECK(!passes(NETLINK_NETFILTER));
}

TEST(flows_are_deleted_one_at_a_time)
{
    begin(NFNL_SUBSYS_CTNETLINK << 8 | IPCTNL_MSG_CT_DELETE, sizeof(struct nfgenmsg));
    CHECK(!passes(NETLINK_NETFILTER));
    nl_add_u32(message, CTA_TUPLE_ORIG, 0);
    nl_add_u32(message, CTA_ID, 1);
    CHECK(passes(NETLINK_NETFILTER));
}

static void begin_verdict(uint16_t queue)
{
    const struct nfqnl_msg_verdict_hdr verdict = {htonl(NF_ACCEPT), 1};
    struct nfgenmsg *g = begin(NFNL_SUBSYS_QUEUE << 8 | NFQNL_MSG_VERDICT, sizeof(*g));

    g->res_id = htons(queue);
    nl_add(message, NFQA_VERDICT_HDR, sizeof(verdict), &verdict);
}

TEST(a_verdict_is_for_the_own_queue_and_does_not_change_the_packet)
{
    begin_verdict(CAPTURE_OUTBOUND + 1);
    CHECK(!passes(NETLINK_NETFILTER));
    begin_verdict(CAPTURE_OUTBOUND);
    CHECK(passes(NETLINK_NETFILTER));
    nl_add_u32(message, NFQA_PAYLOAD, 0);
    CHECK(!passes(NETLINK_NETFILTER));
    begin_verdict(CAPTURE_OUTBOUND);
    nl_add_u32(message, NFQA_MARK, htonl(1));
    CHECK(!passes(NETLINK_NETFILTER));
}

static void begin_route(uint8_t first_byte)
{
    struct rtmsg *r = begin(RTM_NEWROUTE, sizeof(*r));

    *r = (struct rtmsg){.rtm_family = AF_INET,
                        .rtm_dst_len = 32,
                        .rtm_table = RT_TABLE_MAIN,
                        .rtm_protocol = ROUTE_TAG,
                        .rtm_type = RTN_UNICAST};
    nl_add(message, RTA_DST, 4, (uint8_t[]){first_byte, 240, 0, 1});
    nl_add_u32(message, RTA_OIF, ROUTE_LO_INDEX);
}

TEST(routes_lead_from_the_virtual_range_to_lo)
{
    begin_route(239);
    CHECK(!passes(NETLINK_ROUTE));
    begin_route(240);
    CHECK(passes(NETLINK_ROUTE));
    nl_add_u32(message, RTA_OIF, 2);
    CHECK(!passes(NETLINK_ROUTE));
    begin_route(240);
    nl_add_u32(message, RTA_GATEWAY, 1);
    CHECK(!passes(NETLINK_ROUTE));
    begin_route(240);
    nl_add_u32(message, 32 + RTA_DST, 1);
    CHECK(!passes(NETLINK_ROUTE));
    begin(RTM_NEWADDR, sizeof(struct ifaddrmsg));
    CHECK(!passes(NETLINK_ROUTE));
}

TEST(a_routing_rule_needs_the_own_table_and_a_selector)
{
    const struct capture_marks marks = capture_marks(CAPTURE_MARK_MASK);

    for (uint32_t table = ROUTE_MARKED_TABLE; table <= ROUTE_MARKED_TABLE + 1; table++) {
        struct fib_rule_hdr *r = begin(RTM_NEWRULE, sizeof(*r));

        *r = (struct fib_rule_hdr){.family = AF_INET, .action = FR_ACT_TO_TBL};
        nl_add_u32(message, FRA_TABLE, table);
        CHECK(!passes(NETLINK_ROUTE));
        nl_add_u32(message, FRA_FWMARK, marks.here);
        nl_add_u32(message, FRA_FWMASK, marks.mask);
        CHECK_INT(passes(NETLINK_ROUTE), table == ROUTE_MARKED_TABLE);
    }
}

TEST(connections_to_port_22_are_not_reset)
{
    for (uint16_t port = 22; port <= 23; port++) {
        struct inet_diag_req_v2 *r = begin(SOCK_DESTROY, sizeof(*r));

        *r = (struct inet_diag_req_v2){
            .sdiag_family = AF_INET, .sdiag_protocol = IPPROTO_TCP, .id.idiag_sport = htons(port)};
        CHECK_INT(passes(NETLINK_SOCK_DIAG), port == 23);
    }
}

TEST(only_the_options_of_legacy_tables_are_read)
{
    struct deputy_option o = {.level = IPPROTO_IP, .name = IPT_SO_GET_ENTRIES, .size = 100};

    CHECK(deputy_may_read(&o));
    o.size = DEPUTY_BODY_BYTES + 1;
    CHECK(!deputy_may_read(&o));
    o = (struct deputy_option){.level = SOL_SOCKET, .name = IPT_SO_GET_ENTRIES, .size = 100};
    CHECK(!deputy_may_read(&o));
}
