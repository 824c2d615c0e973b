#include "cmd/agent/capture/ipset.h"

#include <netinet/in.h>
#include <sys/socket.h>
#include <unistd.h>

#include <linux/netfilter.h>
#include <linux/netfilter/ipset/ip_set.h>
#include <linux/netfilter/nfnetlink.h>

#include "cmd/agent/capture/nft_dump.h"
#include "cmd/agent/capture/nft_message.h"

#define PROTOCOL_VERSION 6u /* every kernel accepts it */

/* The kernel answers a test that does not fit the set's type as if the element were missing. */
static const struct set_type {
    const char *name;
    bool has_ip, has_port;
} types[] = {
    {"hash:ip", true, false},     {"hash:net", true, false},     {"bitmap:ip", true, false},
    {"hash:ip,port", true, true}, {"hash:net,port", true, true}, {"bitmap:port", false, true},
};

static bool find_name(struct ip_set_req_get_set *request)
{
    int fd = socket(AF_INET, SOCK_DGRAM | SOCK_CLOEXEC, 0);
    socklen_t size = sizeof(*request);
    bool is_found;

    if (fd < 0)
        return false;
    is_found = getsockopt(fd, IPPROTO_IP, SO_IP_SET, request, &size) == 0;
    (void)close(fd); /* nothing was sent */
    return is_found;
}

static void begin_request(struct nft_message *m, unsigned command, uint16_t flags, const char *set)
{
    static const uint8_t version = PROTOCOL_VERSION;

    nft_message_init(m, 0, flags, NFPROTO_IPV4, 0);
    m->header.nlmsg_type = (uint16_t)(NFNL_SUBSYS_IPSET << 8 | command);
    nft_put(m, IPSET_ATTR_PROTOCOL, &version, sizeof(version));
    nft_put_name(m, IPSET_ATTR_SETNAME, str_from(set));
}

static const struct set_type *find_type(int fd, const char *set)
{
    const struct set_type *type = NULL;
    struct nft_message request;
    struct str attributes;
    struct buf answer;

    buf_init(&answer, NFT_MESSAGE_BYTES);
    begin_request(&request, IPSET_CMD_HEADER, 0, set);
    attributes = nft_query(fd, &request, &answer) == 0 ? buf_str(&answer) : STR_NONE;
    attributes = str_sub(attributes, NLMSG_SPACE(sizeof(struct nfgenmsg)), attributes.n);
    for (size_t i = 0; i < COUNT(types); i++) {
        if (str_eq(nft_name(attributes, IPSET_ATTR_TYPENAME), str_from(types[i].name)))
            type = &types[i];
    }
    buf_done(&answer);
    return type;
}

static enum ipset_answer ask(int fd, const char *set, const struct set_type *type,
                             const struct addr *ip, uint16_t port)
{
    static const uint8_t tcp = IPPROTO_TCP;
    struct nlattr *element, *address;
    struct nft_message request;
    struct buf nothing;
    int error;

    begin_request(&request, IPSET_CMD_TEST, NLM_F_ACK, set);
    element = nft_nest_begin(&request, IPSET_ATTR_DATA);
    if (type->has_ip) {
        address = nft_nest_begin(&request, IPSET_ATTR_IP);
        nft_put(&request,
                NLA_F_NET_BYTEORDER |
                    (ip->family == 4 ? IPSET_ATTR_IPADDR_IPV4 : IPSET_ATTR_IPADDR_IPV6),
                ip->ip, ip->family == 4 ? sizeof(struct in_addr) : sizeof(struct in6_addr));
        nft_nest_end(&request, address);
    }
    port = htons(port);
    if (type->has_port)
        nft_put(&request, NLA_F_NET_BYTEORDER | IPSET_ATTR_PORT, &port, sizeof(port));
    if (type->has_port && type->has_ip)
        nft_put(&request, IPSET_ATTR_PROTO, &tcp, sizeof(tcp));
    nft_nest_end(&request, element);
    buf_init(&nothing, NFT_MESSAGE_BYTES);
    error = nft_query(fd, &request, &nothing);
    buf_done(&nothing);
    return error == 0 ? IPSET_HAS : error == IPSET_ERR_EXIST ? IPSET_LACKS : IPSET_UNKNOWN;
}

enum ipset_answer ipset_test(uint16_t index, unsigned dimensions, const struct addr *ip,
                             uint16_t port)
{
    struct ip_set_req_get_set name = {IP_SET_OP_GET_BYINDEX, PROTOCOL_VERSION, {.index = index}};
    enum ipset_answer answer = IPSET_UNKNOWN;
    const struct set_type *type;
    struct err ignored;
    int fd = find_name(&name) ? nft_socket_open(&ignored) : -1;

    if (fd < 0)
        return IPSET_UNKNOWN;
    type = find_type(fd, name.set.name);
    if (type && dimensions == (unsigned)type->has_ip + type->has_port)
        answer = ask(fd, name.set.name, type, ip, port);
    (void)close(fd);
    return answer;
}
