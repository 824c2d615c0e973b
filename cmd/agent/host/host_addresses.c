#include "cmd/agent/host/host_addresses.h"

#include <dirent.h>
#include <fcntl.h>
#include <ifaddrs.h>
#include <net/if.h>
#include <netinet/tcp.h>
#include <stdlib.h>
#include <unistd.h>

#include "cmd/agent/containers/containers.h"
#include "mesh/os/local_address.h"
#include "mesh/os/sockdiag.h"

static int by_address(const void *a, const void *b)
{
    const struct host_address *x = a, *y = b;

    return addr_order(&x->at, &y->at);
}

static bool is_wanted(const struct containers *c, const struct ifaddrs *i, struct addr *out)
{
    if (!i->ifa_addr || !(i->ifa_flags & IFF_UP) ||
        (i->ifa_addr->sa_family != AF_INET && i->ifa_addr->sa_family != AF_INET6) ||
        !addr_from_sockaddr(i->ifa_addr, out))
        return false;
    out->port = 0;
    return addr_is_reachable(out) && !containers_has_bridge(c, i->ifa_name);
}

bool host_addresses_has(const struct host_addresses *h, const struct addr *at)
{
    for (size_t i = 0; i < h->count; i++) {
        if (addr_eq(&h->list[i].at, at))
            return true;
    }
    return false;
}

static void add(struct host_addresses *h, struct host_address one)
{
    if (!host_addresses_has(h, &one.at) && h->count < COUNT(h->list))
        h->list[h->count++] = one;
}

bool host_addresses_confirm(struct host_addresses *h, int64_t now_ms)
{
    if (h->listed_ms == 0)
        return false;
    for (size_t i = 0; i < h->count; i++) {
        if (h->list[i].seen_ms != h->listed_ms)
            return false; /* it is lost, and may expire */
    }
    for (size_t i = 0; i < h->count; i++)
        h->list[i].seen_ms = now_ms;
    h->listed_ms = now_ms;
    return true;
}

void host_addresses_refresh(struct host_addresses *h, const struct containers *c, int64_t now_ms)
{
    struct host_addresses now = {.listed_ms = now_ms};
    struct ifaddrs *all;
    struct addr one;

    h->listed_ms = 0;
    if (getifaddrs(&all) < 0)
        return;
    for (const struct ifaddrs *i = all; i; i = i->ifa_next) {
        if (is_wanted(c, i, &one))
            add(&now, (struct host_address){one, now_ms});
    }
    freeifaddrs(all);
    for (size_t i = 0; i < h->count; i++) {
        if (now_ms - h->list[i].seen_ms < HOST_ADDRESS_KEPT_MS &&
            !local_address_exists(&h->list[i].at))
            add(&now, h->list[i]);
    }
    qsort(now.list, now.count, sizeof(*now.list), by_address);
    *h = now;
}

struct lost_search {
    const struct addr *lost;
    uint32_t mark;
    struct sockdiag remover; /* the table that lists cannot be used meanwhile */
};

static void reset_connection(const struct sockdiag_socket *s, uint32_t mark, void *arg)
{
    struct lost_search *search = arg;
    struct err ignored; /* it ends by a timeout */

    if (mark == search->mark && addr_same_ip(&s->local, search->lost))
        (void)!sockdiag_destroy(&search->remover, s, &ignored);
}

static bool is_connection_from(int fd, const struct addr *from)
{
    struct sockaddr_storage name;
    struct tcp_info tcp;
    struct addr local;

    return getsockname(fd, (struct sockaddr *)&name, &(socklen_t){sizeof(name)}) == 0 &&
           addr_from_sockaddr((struct sockaddr *)&name, &local) && addr_same_ip(&local, from) &&
           getsockopt(fd, SOL_TCP, TCP_INFO, &tcp, &(socklen_t){sizeof(tcp)}) == 0 &&
           (tcp.tcpi_state == TCP_SYN_SENT || tcp.tcpi_state == TCP_ESTABLISHED);
}

/* This needs no capability. It works on a copy, because a worker may reuse the number meanwhile. */
static void reset_own_descriptors(const struct addr *lost)
{
    DIR *all = opendir("/proc/self/fd");
    uint64_t fd;

    for (const struct dirent *e; all && (e = readdir(all));) {
        const bool is_lost =
            str_uint(str_from(e->d_name), 0, INT32_MAX, &fd) && is_connection_from((int)fd, lost);
        const int copy = is_lost ? fcntl((int)fd, F_DUPFD_CLOEXEC, 0) : -1;

        if (copy < 0)
            continue;
        if (is_connection_from(copy, lost)) /* if this fails, it ends by a timeout */
            (void)connect(copy, &(struct sockaddr){.sa_family = AF_UNSPEC},
                          sizeof(struct sockaddr));
        (void)close(copy);
    }
    if (all)
        (void)closedir(all);
}

void host_addresses_reset_connections(const struct addr *lost, uint32_t mark)
{
    const uint32_t states = SOCKDIAG_STATE(SYN_SENT) | SOCKDIAG_STATE(ESTABLISHED);
    struct lost_search search = {.lost = lost, .mark = mark};
    struct sockdiag table = {0};
    struct err ignored; /* they end by a timeout */

    if (mark)
        (void)!sockdiag_list_marked(&table, states, reset_connection, &search, &ignored);
    else
        reset_own_descriptors(lost);
    sockdiag_close(&table);
    sockdiag_close(&search.remover);
}
