#include "cmd/agent/capture/path_probe.h"

#include <errno.h>
#include <linux/sock_diag.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stdatomic.h>
#include <sys/socket.h>
#include <unistd.h>

#include "mesh/os/tcp_filter.h"

/* Source ports for the address of another host. A probe must not have the addresses and ports of a
 * real connection, and neither kernels nor rresvport() hand these out. */
#define FOREIGN_PORT_FIRST 128u
#define FOREIGN_PORT_COUNT 384u
#define FOREIGN_PORT_TRIES 16u

static int new_socket(uint8_t family, int type)
{
    return socket(family == 6 ? AF_INET6 : AF_INET, type | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
}

static bool bind_to(int fd, const struct addr *a)
{
    struct sockaddr_storage at;
    socklen_t size = addr_to_sockaddr(a, &at);

    return bind(fd, (struct sockaddr *)&at, size) == 0;
}

static bool connect_to(int fd, const struct addr *a)
{
    struct sockaddr_storage at;
    socklen_t size = addr_to_sockaddr(a, &at);

    return connect(fd, (struct sockaddr *)&at, size) == 0 || errno == EINPROGRESS;
}

static bool bind_foreign(int fd, struct addr from)
{
    static atomic_uint next;
    int one = 1;

    if (setsockopt(fd, SOL_IP, IP_TRANSPARENT, &one, sizeof(one)) < 0)
        return false;
    for (unsigned i = 0; i < FOREIGN_PORT_TRIES; i++) {
        from.port =
            (uint16_t)(FOREIGN_PORT_FIRST + atomic_fetch_add(&next, 1) % FOREIGN_PORT_COUNT);
        if (bind_to(fd, &from))
            return true;
    }
    return false;
}

static bool prepare(int fd, const struct path *path)
{
    if (path->mark && setsockopt(fd, SOL_SOCKET, SO_MARK, &path->mark, sizeof(path->mark)) < 0)
        return false;
    if (path->datagram.n == 0 && tcp_filter_attach(fd, TCP_FILTER_ALL))
        return false;
    if (path->is_from_host)
        return bind_to(fd, &path->from);
    return path->from.family ? bind_foreign(fd, path->from)
                             : bind_to(fd, &(struct addr){.family = path->to.family});
}

bool path_probe_open(struct path_probe *p, const struct path *path)
{
    int fd = new_socket(path->to.family, path->datagram.n > 0 ? SOCK_DGRAM : SOCK_STREAM);
    struct sockaddr_storage at;
    socklen_t size = sizeof(at);
    struct addr source;

    *p = (struct path_probe){.path = *path, .fd = fd};
    if (fd >= 0 && prepare(fd, path) && getsockname(fd, (struct sockaddr *)&at, &size) == 0 &&
        addr_from_sockaddr((struct sockaddr *)&at, &source)) {
        p->port = source.port;
        return true;
    }
    path_probe_close(p);
    return false;
}

void path_probe_send(struct path_probe *p)
{
    struct str datagram = p->path.datagram;

    p->is_unsent = p->fd < 0 || !connect_to(p->fd, &p->path.to);
    if (!p->is_unsent && datagram.n > 0)
        p->is_dropped = send(p->fd, datagram.p, datagram.n, 0) < 0 && errno == EPERM;
}

static enum path_result poll_datagram(const struct path_probe *p)
{
    char room[64];
    ssize_t n = recv(p->fd, room, sizeof(room), 0);

    if (p->path.takes_any_answer)
        return n > 0 ? PATH_ANSWERED : n < 0 && errno == ECONNREFUSED ? PATH_REFUSED : PATH_SILENT;
    return n > 0 && str_eq((struct str){room, (size_t)n}, p->path.datagram) ? PATH_ANSWERED
                                                                            : PATH_SILENT;
}

static enum path_result poll_handshake(const struct path_probe *p)
{
    uint32_t memory[SK_MEMINFO_VARS] = {0};
    socklen_t size = sizeof(memory);
    int error = 0;

    if (getsockopt(p->fd, SOL_SOCKET, SO_MEMINFO, memory, &size) == 0 &&
        memory[SK_MEMINFO_DROPS] > 0)
        return PATH_ANSWERED;
    size = sizeof(error);
    (void)getsockopt(p->fd, SOL_SOCKET, SO_ERROR, &error, &size); /* a failure is silence */
    return error == ECONNREFUSED ? PATH_REFUSED : PATH_SILENT;
}

enum path_result path_probe_poll(struct path_probe *p)
{
    if (p->fd >= 0 && p->result == PATH_SILENT)
        p->result = p->path.datagram.n > 0 ? poll_datagram(p) : poll_handshake(p);
    return p->result;
}

void path_probe_close(struct path_probe *p)
{
    if (p->fd >= 0)
        (void)close(p->fd); /* it carried no data */
    p->fd = -1;
}
