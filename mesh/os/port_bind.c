#include "mesh/os/port_bind.h"

#include <errno.h>
#include <sys/socket.h>
#include <unistd.h>

#include "mesh/os/sockdiag.h"

struct port_bind_search {
    uint16_t port;
    struct sockdiag remover; /* the table that lists cannot be used meanwhile */
    bool has_listener;
};

static void note_listener(const struct sockdiag_socket *s, void *arg)
{
    struct port_bind_search *search = arg;

    search->has_listener |= s->local.port == search->port;
}

static void remove_ended(const struct sockdiag_socket *s, void *arg)
{
    struct port_bind_search *search = arg;
    struct err ignored; /* bind() fails again */

    if (s->local.port == search->port && s->state == TCP_TIME_WAIT)
        (void)!sockdiag_destroy(&search->remover, s, &ignored);
}

int port_bind(int fd, const struct addr *at)
{
    struct sockaddr_storage raw;
    socklen_t size = addr_to_sockaddr(at, &raw);
    struct port_bind_search search = {.port = at->port};
    struct sockdiag table = {0};
    struct err ignored; /* bind() fails again */

    if (bind(fd, (struct sockaddr *)&raw, size) == 0)
        return 0;
    if (errno != EADDRINUSE)
        return -1;
    if (sockdiag_list(&table, SOCKDIAG_STATE(LISTEN), note_listener, &search, &ignored) == 0 &&
        !search.has_listener)
        (void)!sockdiag_list(&table, SOCKDIAG_STATE(TIME_WAIT), remove_ended, &search, &ignored);
    sockdiag_close(&table);
    sockdiag_close(&search.remover);
    return bind(fd, (struct sockaddr *)&raw, size);
}

void port_clear(const struct addr *at)
{
    const int fd = at->family ? port_open_outgoing(at->family, 0) : -1;

    if (fd < 0)
        return;
    (void)!port_bind(fd, at); /* the listener reports a failure */
    (void)close(fd);
}

int port_open_outgoing(uint8_t family, uint32_t mark)
{
    const uint32_t value = mark ? mark : 1;
    const int fd =
        socket(family == 6 ? AF_INET6 : AF_INET, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    int error;

    if (fd < 0 ||
        setsockopt(fd, SOL_SOCKET, mark ? SO_MARK : SO_REUSEADDR, &value, sizeof(value)) == 0)
        return fd;
    error = errno;
    (void)close(fd);
    errno = error;
    return -1;
}
