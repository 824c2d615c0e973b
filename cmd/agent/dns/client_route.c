#include "cmd/agent/dns/client_route.h"

#include <linux/rtnetlink.h>
#include <net/if.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "mesh/os/local_address.h"
#include "mesh/os/netlink.h"

struct next_hop {
    uint32_t link; /* 0: there is no route */
    uint8_t gateway[16];
};

struct route_query {
    const struct addr *to;
    const struct addr *from; /* of a packet that is forwarded from `link`; NULL: of this host */
    uint32_t link, mark;
};

static int take_attribute(const struct nlattr *a, void *arg)
{
    struct next_hop *hop = arg;

    if (nl_type(a) == RTA_OIF)
        hop->link = nl_u32(a);
    if (nl_type(a) == RTA_GATEWAY && nl_size(a) <= sizeof(hop->gateway))
        memcpy(hop->gateway, nl_value(a), nl_size(a));
    return NL_MORE;
}

static int take_route(const struct nlmsghdr *h, void *arg)
{
    (void)nl_each_attribute(h, sizeof(struct rtmsg), take_attribute, arg); /* it cannot refuse */
    return NL_DONE;
}

static struct next_hop find_hop(int netlink, const struct route_query *q)
{
    _Alignas(struct nlmsghdr) char room[128];
    struct nlmsghdr *h = nl_begin(room);
    struct rtmsg *body = nl_add_header(h, sizeof(*body));
    size_t bytes = q->to->family == 4 ? 4 : 16;
    struct next_hop hop = {0};

    h->nlmsg_type = RTM_GETROUTE;
    h->nlmsg_flags = NLM_F_REQUEST;
    body->rtm_family = q->to->family == 4 ? AF_INET : AF_INET6;
    nl_add(h, RTA_DST, bytes, q->to->ip);
    nl_add_u32(h, RTA_MARK, q->mark);
    if (q->from) {
        nl_add(h, RTA_SRC, bytes, q->from->ip);
        nl_add_u32(h, RTA_IIF, q->link);
    }
    (void)nl_request(netlink, h, take_route, &hop); /* it fails if there is no route */
    return hop;
}

/* The host's address in the client's network matches the rules for that network, and is translated
 * like the client's. The device covers other rules; that needs Linux 5.7 or CAP_NET_RAW. */
static bool bind_like(int fd, const struct addr *client, uint32_t link)
{
    struct sockaddr_storage at;
    char name[IF_NAMESIZE];
    struct addr own;

    if (if_indextoname(link, name))
        (void)setsockopt(fd, SOL_SOCKET, SO_BINDTODEVICE, name, (socklen_t)strlen(name));
    return local_address_towards(client, &own) &&
           bind(fd, (struct sockaddr *)&at, addr_to_sockaddr(&own, &at)) == 0;
}

bool client_route_follow(int fd, uint32_t mark, const struct addr *client,
                         const struct addr *server)
{
    struct next_hop back, forwarded, own;
    int netlink;

    if (client->family != server->family || addr_is_loopback(client) || addr_is_loopback(server) ||
        local_address_exists(client))
        return true;
    netlink = nl_open(NETLINK_ROUTE, false, 0);
    if (netlink < 0)
        return false;
    back = find_hop(netlink, &(struct route_query){.to = client});
    forwarded = find_hop(netlink, &(struct route_query){server, client, back.link, 0});
    own = find_hop(netlink, &(struct route_query){.to = server, .mark = mark});
    (void)close(netlink); /* nothing is under way on it */
    return forwarded.link == 0 || memcmp(&forwarded, &own, sizeof(own)) == 0 ||
           bind_like(fd, client, forwarded.link);
}
