#include "cmd/agent/ruleset/kernel_sets.h"

#include <errno.h>
#include <netinet/in.h>
#include <stdio.h>
#include <sys/socket.h>
#include <unistd.h>

#include <linux/netfilter.h>
#include <linux/netfilter/ipset/ip_set.h>
#include <linux/netfilter/nf_tables.h>
#include <linux/netfilter/nfnetlink.h>

#include "cmd/agent/capture/nft_message.h"
#include "mesh/os/deputy.h"
#include "mesh/os/file.h"

#define PROTOCOL_VERSION 6u /* every kernel accepts it */
#define HEADERS_BYTES    (4u << 20)
#define RECENT_BYTES     (4u << 20)

/* ---- ipset ---- */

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
    bool is_found;

    if (fd < 0)
        return false;
    is_found = deputy_getsockopt(fd, IPPROTO_IP, SO_IP_SET, request, sizeof(*request)) == 0;
    (void)close(fd); /* nothing was sent */
    return is_found;
}

static void begin_request(struct nft_message *m, unsigned command, uint16_t flags, const char *set)
{
    static const uint8_t version = PROTOCOL_VERSION;

    nft_message_init(m, 0, flags, NFPROTO_IPV4, 0);
    m->header.nlmsg_type = (uint16_t)(NFNL_SUBSYS_IPSET << 8 | command);
    nft_put(m, IPSET_ATTR_PROTOCOL, &version, sizeof(version));
    if (set)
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

static enum set_answer ask(int fd, const char *set, const struct set_type *type,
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
    return error == 0 ? SET_HAS : error == IPSET_ERR_EXIST ? SET_LACKS : SET_UNKNOWN;
}

enum set_answer kernel_test_ipset(uint16_t index, unsigned dimensions, const struct addr *ip,
                                  uint16_t port)
{
    struct ip_set_req_get_set name = {IP_SET_OP_GET_BYINDEX, PROTOCOL_VERSION, {.index = index}};
    enum set_answer answer = SET_UNKNOWN;
    const struct set_type *type;
    struct err ignored;
    int fd = find_name(&name) ? nft_socket_borrow(&ignored) : -1;

    if (fd < 0)
        return SET_UNKNOWN;
    type = find_type(fd, name.set.name);
    if (type && dimensions == (unsigned)type->has_ip + type->has_port)
        answer = ask(fd, name.set.name, type, ip, port);
    nft_socket_return(fd);
    return answer;
}

uint64_t kernel_ipset_digest(void)
{
    const uint32_t only_headers = htonl(IPSET_FLAG_LIST_HEADER);
    const struct nlmsghdr *header;
    struct nft_message request;
    uint64_t digest = 0;
    struct err ignored;
    struct buf answer;
    struct str rest;
    int fd = nft_socket_borrow(&ignored);

    if (fd < 0)
        return 0;
    begin_request(&request, IPSET_CMD_LIST, NLM_F_DUMP, NULL);
    nft_put(&request, NLA_F_NET_BYTEORDER | IPSET_ATTR_FLAGS, &only_headers, sizeof(only_headers));
    buf_init(&answer, HEADERS_BYTES);
    rest = nft_query(fd, &request, &answer) == 0 ? buf_str(&answer) : STR_NONE;
    while ((header = nft_next_message(&rest)))
        digest +=
            str_hash((struct str){(const char *)(header + 1), header->nlmsg_len - sizeof(*header)});
    buf_done(&answer);
    nft_socket_return(fd);
    return digest;
}

/* ---- nftables ---- */

/* In a set of intervals the kernel finds the one that has the key. An empty key asks for the
 * catch-all element. Returns 0 or an errno. */
static int get_element(int fd, const struct nft_object *set, struct str key, struct buf *answer)
{
    enum { CATCH_ALL = 2 }; /* Linux 5.13 */
    struct nlattr *list, *element;
    struct nft_message request;

    nft_message_init(&request, NFT_MSG_GETSETELEM, 0, set->family, 0);
    nft_put_name(&request, NFTA_SET_ELEM_LIST_TABLE, set->table);
    nft_put_name(&request, NFTA_SET_ELEM_LIST_SET, nft_name(set->attributes, NFTA_SET_NAME));
    list = nft_nest_begin(&request, NFTA_SET_ELEM_LIST_ELEMENTS);
    element = nft_nest_begin(&request, NFTA_LIST_ELEM);
    if (key.n > 0)
        nft_put_data(&request, NFTA_SET_ELEM_KEY, key.p, key.n);
    else
        nft_put_u32(&request, NFTA_SET_ELEM_FLAGS, CATCH_ALL);
    nft_nest_end(&request, element);
    nft_nest_end(&request, list);
    return nft_query(fd, &request, answer);
}

enum set_answer kernel_test_nft_set(const struct nft_object *set, struct str key, struct buf *data)
{
    struct err ignored;
    int fd = nft_socket_borrow(&ignored), error;
    struct nft_object list;
    struct buf answer;
    struct str rest;

    if (fd < 0)
        return SET_UNKNOWN;
    buf_init(&answer, NFT_MESSAGE_BYTES);
    error = get_element(fd, set, key, &answer);
    if (error == ENOENT && get_element(fd, set, STR_NONE, &answer) == 0)
        error = 0;
    nft_socket_return(fd);
    rest = buf_str(&answer);
    if (nft_next_object(&rest, NFT_MSG_NEWSETELEM, &list)) {
        struct str elements = nft_attribute(list.attributes, NFTA_SET_ELEM_LIST_ELEMENTS);

        buf_add(data, nft_attribute(nft_attribute(elements, NFTA_LIST_ELEM), NFTA_SET_ELEM_DATA));
    }
    buf_done(&answer);
    return error == 0 ? SET_HAS : error == ENOENT ? SET_LACKS : SET_UNKNOWN;
}

/* ---- recent ---- */

/* A line begins with "src=ADDRESS ". */
enum set_answer kernel_test_recent(struct str list, const struct addr *ip)
{
    enum set_answer answer = SET_UNKNOWN;
    struct str rest, line, word;
    struct err ignored;
    struct addr listed;
    struct buf text;
    char path[256];

    (void)snprintf(path, sizeof(path), "/proc/self/net/xt_recent/%.*s", STR_ARG(list));
    buf_init(&text, RECENT_BYTES);
    if (file_read(path, &text, &ignored) == 0)
        answer = SET_LACKS;
    rest = buf_str(&text);
    while (answer == SET_LACKS && str_cut(&rest, '\n', &line)) {
        if (str_cut(&line, '=', &word) && str_cut(&line, ' ', &word) &&
            addr_parse_ip(word, &listed) && addr_same_ip(&listed, ip))
            answer = SET_HAS;
    }
    buf_done(&text);
    return answer;
}
