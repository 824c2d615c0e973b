#include "proxy/wire/mute.h"

#include <errno.h>
#include <sys/socket.h>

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

/* A muted socket does not probe, because it would drop the answers and end the connection. */
int io_mute(struct io *io, enum mute_level level)
{
    const enum tcp_filter dropped = level == MUTE_ALL ? TCP_FILTER_ALL : TCP_FILTER_PROBES;
    int fd = io->watch.fd;

    if (fd < 0 || level == io->mute)
        return 0;
    if (level == MUTE_NONE ? tcp_filter_detach(fd) : tcp_filter_attach(fd, dropped))
        return errno;
    if (io->mute == MUTE_NONE)
        io->was_probing = switch_probes(fd, false);
    else if (level == MUTE_NONE)
        (void)switch_probes(fd, io->was_probing);
    io->mute = (uint8_t)level;
    return 0;
}
