/* The listening sockets of the agent's DNS server: on loopback, where queries are redirected to,
 * and at a second address where loopback cannot be used. */
#include "cmd/agent/dns/dns_parts.h"

#include <errno.h>
#include <ifaddrs.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <unistd.h>

#include "cmd/agent/dns/client_route.h"
#include "mesh/os/inherit.h"
#include "mesh/os/port_bind.h"
#include "mesh/os/problems.h"

#define ZONE_AGAIN_MS 10

int dns_socket(uint8_t family, int type, uint32_t mark)
{
    int fd = socket(family == 4 ? AF_INET : AF_INET6, type | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);

    if (fd >= 0 && mark != 0 && setsockopt(fd, SOL_SOCKET, SO_MARK, &mark, sizeof(mark)) < 0) {
        close(fd);
        return -1;
    }
    return fd;
}

int dns_connect(const struct dns_server *d, const struct addr *server, int type,
                const struct sockaddr_storage *client)
{
    struct sockaddr_storage to;
    socklen_t size = addr_to_sockaddr(server, &to);
    struct addr from;
    int fd, on = 1;

    if (!server->family)
        return -1;
    fd = type == SOCK_STREAM ? port_open_outgoing(server->family, d->options.mark)
                             : dns_socket(server->family, type, d->options.mark);
    if (fd < 0)
        return -1;
    if (type == SOCK_STREAM)
        (void)setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof(on)); /* only an optimization */
    if ((client && addr_from_sockaddr((const struct sockaddr *)client, &from) &&
         !client_route_follow(fd, d->options.mark, &from, server)) ||
        (connect(fd, (struct sockaddr *)&to, size) < 0 && errno != EINPROGRESS)) {
        close(fd);
        return -1;
    }
    return fd;
}

bool dns_accepts_client(const struct dns_listener *l, const struct sockaddr_storage *client)
{
    struct addr from;

    return l->own.family == 0 || (addr_from_sockaddr((const struct sockaddr *)client, &from) &&
                                  addr_same_ip(&from, &l->own));
}

static void run_listener(struct task *t, unsigned notes)
{
    struct dns_listener *l = CONTAINER(t, struct dns_listener, task);

    (void)notes;
    if (l->is_udp)
        dns_receive_datagrams(l);
    else
        dns_accept_connections(l);
}

static int bind_listener(const struct addr *at, bool is_udp)
{
    struct sockaddr_storage to;
    socklen_t size = addr_to_sockaddr(at, &to);
    int fd = dns_socket(at->family, is_udp ? SOCK_DGRAM : SOCK_STREAM, 0);
    int on = 1, saved;

    if (fd < 0)
        return -1;
    /* A link-local address is tentative for a second after its interface comes up. */
    if (addr_is_link_local(at))
        /* if this fails, so does bind */
        (void)setsockopt(fd, IPPROTO_IPV6, IPV6_FREEBIND, &on, sizeof(on));
    else if (addr_is_any(at)) /* an answer must come from the address that was asked */
        (void)setsockopt(fd, at->family == 4 ? SOL_IP : SOL_IPV6,
                         at->family == 4 ? IP_PKTINFO : IPV6_RECVPKTINFO, &on, sizeof(on));
    else if (!addr_is_loopback(at))
        (void)setsockopt(fd, SOL_IP, IP_TRANSPARENT, &on, sizeof(on)); /* likewise */
    if ((is_udp || setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &on, sizeof(on)) == 0) &&
        bind(fd, (struct sockaddr *)&to, size) == 0 && (is_udp || listen(fd, 128) == 0))
        return fd;
    saved = errno;
    close(fd);
    errno = saved;
    return -1;
}

static void close_listener(struct dns_server *d, size_t i)
{
    watch_close(&d->listeners[i].watch);
    task_forget(&d->listeners[i].task);
    d->listeners[i].is_open = false;
}

static int open_listener(struct dns_server *d, size_t index, const struct addr *at, bool is_udp,
                         struct err *err)
{
    struct dns_listener *l = d->listeners;
    char text[ADDR_TEXT_MAX];
    int fd = index == DNS_ZONE && d->zone_problem
                 ? -1 /* the control thread has the list by now */
                 : inherit_take(d->options.inherited, is_udp ? SOCK_DGRAM : SOCK_STREAM, at);

    if (fd < 0)
        fd = bind_listener(at, is_udp);
    if (fd < 0)
        return err_errno(err, errno == EADDRINUSE ? ERR_CONFLICT : ERR_IO,
                         "cannot listen for DNS on %s by %s", addr_format(at, text),
                         is_udp ? "UDP" : "TCP");
    while (l->is_open) /* DNS_LISTENER_MAX is room for all */
        l++;
    *l = (struct dns_listener){.owner = d, .index = index, .is_udp = is_udp, .is_open = true};
    l->is_beside = !addr_is_loopback(at);
    if (addr_is_link_local(at) && index != DNS_ZONE) {
        l->own = *at;
        l->own.port = 0;
    }
    task_init(&l->task, d->options.loop, run_listener);
    watch_init(&l->watch, &l->task, fd, NOTE_READ, NOTE_WRITE);
    watch_want(&l->watch, true, false);
    return 0;
}

/* Close the listeners of one nameserver, on loopback or at the second address. */
static void close_port(struct dns_server *d, size_t index, bool is_beside)
{
    for (size_t i = 0; i < DNS_LISTENER_MAX; i++) {
        const struct dns_listener *l = &d->listeners[i];

        if (l->is_open && l->index == index && l->is_beside == is_beside)
            close_listener(d, i);
    }
}

int dns_open_port(struct dns_server *d, size_t index, uint8_t must_family, struct err *err)
{
    struct addr at[2] = {{.family = 4, .ip = {127, 0, 0, 1}}, {.family = 6, .ip = {[15] = 1}}};
    struct err why;

    for (size_t i = 0; i < 4; i++) {
        struct addr *a = &at[i / 2];

        a->port = (uint16_t)(d->options.port + index);
        if (open_listener(d, index, a, i % 2 == 0, &why) == 0 || a->family != must_family)
            continue;
        *err = why;
        close_port(d, index, false);
        return -1;
    }
    return 0;
}

void dns_open_zone_port(struct task *t, unsigned notes)
{
    struct dns_server *d = CONTAINER(t, struct dns_server, zone_task);
    const struct addr *at = &d->zone->port;
    struct err err;

    (void)notes;
    if (open_listener(d, DNS_ZONE, at, true, &err) == 0 &&
        open_listener(d, DNS_ZONE, at, false, &err) == 0) {
        problem_clear(&d->zone_problem);
        return;
    }
    close_port(d, DNS_ZONE, !addr_is_loopback(at));
    problem_raise_note(&d->zone_problem, "%s; %s", err.text, d->zone->port_remedy);
    timer_in(&d->zone_timer, ZONE_AGAIN_MS);
}

/* Return this host's link-local address on an interface; family 0 if there is none yet. */
static struct addr own_link_local(uint32_t zone)
{
    struct addr found = {0}, a;
    struct ifaddrs *list;

    if (getifaddrs(&list))
        return found;
    for (const struct ifaddrs *i = list; i && !found.family; i = i->ifa_next) {
        if (i->ifa_addr && addr_from_sockaddr(i->ifa_addr, &a) && addr_is_link_local(&a) &&
            a.zone == zone)
            found = a;
    }
    freeifaddrs(list);
    return found;
}

/* The agent can bind a nameserver's own address only if that is on another host. */
static bool is_on_another_host(const struct addr *server)
{
    struct addr at = *server;
    struct sockaddr_storage to;
    socklen_t size;
    int fd = dns_socket(at.family, SOCK_DGRAM, 0);
    bool is_foreign;

    at.port = 0;
    size = addr_to_sockaddr(&at, &to);
    is_foreign = fd >= 0 && bind(fd, (struct sockaddr *)&to, size) < 0 && errno == EADDRNOTAVAIL;
    if (fd >= 0)
        close(fd);
    return is_foreign;
}

static struct addr second_address(const struct dns_server *d, size_t index,
                                  const struct addr *server)
{
    struct addr at = {0};

    if (addr_is_link_local(server)) {
        at = own_link_local(server->zone);
        if (at.family)
            at.port = (uint16_t)(d->options.port + index);
    } else if (d->options.mark && server->family && (server->port == 0 || server->port == 53) &&
               is_on_another_host(server)) {
        at = *server;
        at.port = 53;
    }
    return at;
}

int dns_open_beside(struct dns_server *d, size_t index, const struct addr *server, struct err *err)
{
    struct addr at = second_address(d, index, server);

    if (addr_eq(&at, &d->at[index]))
        return 0;
    close_port(d, index, true);
    d->at[index] = (struct addr){0};
    if (at.family &&
        (open_listener(d, index, &at, true, err) || open_listener(d, index, &at, false, err))) {
        close_port(d, index, true);
        /* A local server holds port 53 on all addresses; loopback and NAT are used instead. */
        return addr_is_link_local(server) ? -1 : 0;
    }
    d->at[index] = at;
    return 0;
}

struct addr dns_server_at(const struct dns_server *d, size_t n)
{
    return d->at[n];
}

void dns_close_listeners(struct dns_server *d)
{
    for (size_t i = 0; i < DNS_LISTENER_MAX; i++) {
        if (d->listeners[i].is_open)
            close_listener(d, i);
    }
}
