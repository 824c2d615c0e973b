#include "proxy/wire/mute.h"

#include <errno.h>
#include <netinet/in.h>
#include <sys/socket.h>

#include "mesh/os/sockdiag.h"
#include "mesh/os/tcp_filter.h"

/* Turn the socket's own keep-alive probes on or off. Returns whether they were on. */
static bool switch_probes(int fd, bool is_on)
{
    int was_on = 0, value = is_on;
    socklen_t bytes = sizeof(was_on);

    if (getsockopt(fd, SOL_SOCKET, SO_KEEPALIVE, &was_on, &bytes) == 0 && was_on != value)
        (void)setsockopt(fd, SOL_SOCKET, SO_KEEPALIVE, &value, sizeof(value));
    return was_on;
}

/* A socket of IPv6 may have a peer of either family. */
static int demand_ttl(int fd, int ttl)
{
    (void)setsockopt(fd, IPPROTO_IPV6, IPV6_MINHOPCOUNT, &ttl, sizeof(ttl));
    return setsockopt(fd, IPPROTO_IP, IP_MINTTL, &ttl, sizeof(ttl));
}

/* Returns as sockdiag_find() does. */
static int find_peer(const struct io *io, struct sockdiag_socket *out)
{
    struct sockdiag table = {0};
    struct addr own, peer;
    struct err ignored; /* all segments stay dropped */
    int rc = -1;

    if (io_local_addr(io, &own) && io_peer_addr(io, &peer))
        rc = sockdiag_find(&table, &peer, &own, 0, out, &ignored);
    sockdiag_close(&table);
    return rc;
}

/* Return the level at which the peer's data, FIN or reset arrives as it would with a filter. */
static enum mute_level follow_peer(struct io *io, enum mute_level level)
{
    struct sockdiag_socket peer;
    const int found = find_peer(io, &peer);

    if (found > 0) {
        io->mute_way = peer.inode ? MUTE_BY_TTL_SEEN : MUTE_BY_TTL;
        return level == MUTE_PROBES && peer.unacknowledged > 0 ? MUTE_NONE : level;
    }
    if (found == 0 && io->mute_way == MUTE_BY_TTL_SEEN) /* the owner then reads ECONNRESET */
        (void)connect(io->watch.fd, &(struct sockaddr){.sa_family = AF_UNSPEC},
                      sizeof(struct sockaddr));
    return level;
}

static int set_filter(int fd, enum mute_level level)
{
    if (level == MUTE_NONE)
        return tcp_filter_detach(fd);
    return tcp_filter_attach(fd, level == MUTE_ALL ? TCP_FILTER_ALL : TCP_FILTER_PROBES);
}

/* A muted socket does not probe, because it would drop the answers and end the connection. */
int io_mute(struct io *io, enum mute_level level)
{
    const int fd = io->watch.fd;

    if (fd < 0)
        return 0;
    if (io->mute_way == MUTE_BY_FILTER && level != io->mute && set_filter(fd, level)) {
        if (errno != EPERM)
            return errno;
        io->mute_way = MUTE_BY_TTL;
    }
    if (io->mute_way != MUTE_BY_FILTER) {
        level = follow_peer(io, level);
        if (demand_ttl(fd, level == MUTE_NONE ? 0 : UINT8_MAX))
            return errno;
    }
    if (level == io->mute)
        return 0;
    if (io->mute == MUTE_NONE)
        io->was_probing = switch_probes(fd, false);
    else if (level == MUTE_NONE)
        (void)switch_probes(fd, io->was_probing);
    io->mute = (uint8_t)level;
    return 0;
}
