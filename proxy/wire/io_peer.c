/* Detects whether a peer that has sent a FIN still reads.
 *
 * A FIN does not tell shutdown(2) from close(2). But most callers of an agent run on its own host,
 * where the kernel's socket table shows the difference.
 */
#include <poll.h>

#include "mesh/os/sockdiag.h"
#include "proxy/wire/io.h"
#include "proxy/wire/tls.h"

/* False if the socket is not on this host, or the kernel does not report it. */
static bool is_closed(const struct addr *local, const struct addr *remote)
{
    struct sockdiag table = {0};
    struct sockdiag_socket s;
    struct err err;
    int found = sockdiag_find(&table, local, remote, 0, &s, &err);

    sockdiag_close(&table);
    if (found <= 0)
        return false;
    return s.read_shutdown == SOCKDIAG_UNKNOWN ? s.inode == 0 : s.read_shutdown == SOCKDIAG_YES;
}

bool io_peer_has_left(const struct io *io, const struct addr *dialled)
{
    struct pollfd p = {.fd = io->watch.fd};
    struct addr peer, here;

    if (io->failed || io->write_error)
        return true;
    if (io->paired)
        return !io->peer;
    /* proxies of a mesh end both ways at once */
    if (io->stream || (io->tls && tls_peer_uri(io->tls).n > 0))
        return true;
    if (poll(&p, 1, 0) == 1 && (p.revents & (POLLHUP | POLLERR)))
        return true;
    if (!io_peer_addr(io, &peer) || !io_local_addr(io, &here))
        return false;
    return is_closed(&peer, dialled->family ? dialled : &here);
}
