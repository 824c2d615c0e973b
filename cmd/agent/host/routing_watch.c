#include "cmd/agent/host/routing_watch.h"

#include <errno.h>
#include <ifaddrs.h>
#include <linux/rtnetlink.h>
#include <net/if.h>
#include <sys/socket.h>

#include "mesh/base/addr.h"
#include "mesh/os/netlink.h"

#define EVENTS                                                                                     \
    (RTMGRP_LINK | RTMGRP_IPV4_IFADDR | RTMGRP_IPV6_IFADDR | RTMGRP_IPV4_RULE |                    \
     BIT(RTNLGRP_IPV6_RULE - 1) | BIT(RTNLGRP_IPV4_NETCONF - 1))
/* The headers, a link's index and one value. The message for a new link has all values. */
#define ONE_SYSCTL_BYTES 36u

/* Returns 0 if they cannot be listed. */
static uint64_t digest_addresses(void)
{
    struct ifaddrs *all;
    uint64_t digest = 1;
    struct addr at;

    if (getifaddrs(&all) < 0)
        return 0;
    for (const struct ifaddrs *i = all; i; i = i->ifa_next) {
        if ((i->ifa_flags & IFF_UP) && i->ifa_addr && addr_from_sockaddr(i->ifa_addr, &at) &&
            !addr_is_link_local(&at))
            digest += addr_hash(&at) ^ str_hash(str_from(i->ifa_name));
    }
    freeifaddrs(all);
    return digest;
}

void routing_watch_take_events(struct routing_watch *w)
{
    struct nlmsghdr m = {0}; /* the rest is cut off */
    ssize_t n;

    while ((n = recv(w->events.fd, &m, sizeof(m), MSG_DONTWAIT)) > 0 || (n < 0 && errno == ENOBUFS))
        w->has_changed |= n < 0 || m.nlmsg_type == RTM_NEWRULE || m.nlmsg_type == RTM_DELRULE ||
                          (m.nlmsg_type == RTM_NEWNETCONF && m.nlmsg_len <= ONE_SYSCTL_BYTES);
}

bool routing_watch_read(struct routing_watch *w)
{
    const uint64_t addresses = digest_addresses();
    const bool has_changed = w->has_changed || addresses != w->addresses;

    w->addresses = addresses;
    w->has_changed = false;
    return has_changed;
}

void routing_watch_init(struct routing_watch *w, struct task *t, unsigned note)
{
    const int fd = nl_open(NETLINK_ROUTE, false, EVENTS);

    *w = (struct routing_watch){.addresses = digest_addresses()};
    watch_init(&w->events, t, fd, note, 0);
    if (fd >= 0)
        watch_want(&w->events, true, false);
}

void routing_watch_done(struct routing_watch *w)
{
    watch_close(&w->events);
}
