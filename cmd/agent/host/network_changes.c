#include "cmd/agent/host/network_changes.h"

#include <errno.h>
#include <linux/rtnetlink.h>
#include <sys/socket.h>
#include <unistd.h>

#include "cmd/agent/capture/routes.h"
#include "mesh/base/mem.h"
#include "mesh/os/netlink.h"

#define EVENTS                                                                                     \
    (RTMGRP_LINK | RTMGRP_IPV4_IFADDR | RTMGRP_IPV6_IFADDR | RTMGRP_IPV4_ROUTE |                   \
     RTMGRP_IPV6_ROUTE | RTMGRP_IPV4_RULE | BIT(RTNLGRP_IPV6_RULE - 1))
#define EVENTS_AT_ONCE 4096u /* more than the queue holds, unless further ones keep coming */

struct network_changes {
    int fd;
    bool had_events; /* at the last call */
    int64_t review_ms;
};

/* Empties the queue. Returns true if it had an event that capture has not caused, or has lost one.
 */
static bool take_events(int fd)
{
    struct {
        struct nlmsghdr header;
        struct rtmsg route;
    } event; /* the rest is cut off */
    bool has_any = false;

    for (unsigned i = 0; i < EVENTS_AT_ONCE; i++) {
        ssize_t n = recv(fd, &event, sizeof(event), MSG_DONTWAIT);

        if (n < 0 && errno != ENOBUFS)
            return has_any || errno != EAGAIN;
        has_any |= n != (ssize_t)sizeof(event) || event.header.nlmsg_type != RTM_NEWROUTE ||
                   event.route.rtm_protocol != ROUTE_TAG;
    }
    return true;
}

bool network_changes_take(struct network_changes *c, int64_t now_ms)
{
    bool has_events = take_events(c->fd);
    bool has_changed = has_events || c->had_events || now_ms >= c->review_ms;

    c->had_events = has_events;
    if (has_changed)
        c->review_ms = now_ms + NETWORK_REVIEW_MS;
    return has_changed;
}

struct network_changes *network_changes_new(void)
{
    struct network_changes *c = MEM_NEW(struct network_changes);

    c->fd = nl_open(NETLINK_ROUTE, false, EVENTS);
    return c;
}

void network_changes_free(struct network_changes *c)
{
    if (c && c->fd >= 0)
        (void)close(c->fd); /* nothing was sent */
    mem_free(c);
}
