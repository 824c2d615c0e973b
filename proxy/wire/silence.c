#include "proxy/wire/silence.h"

#include <netinet/in.h>
#include <netinet/tcp.h>
#include <sys/socket.h>

#include "proxy/wire/io.h"

#define REPEATS   4u   /* retransmissions; the interval doubles from at least 200 ms */
#define PROBES    3u   /* keep-alive or zero-window probes */
#define SILENT_MS 3000 /* in all */

bool io_is_silent(const struct io *io)
{
    struct tcp_info info = {0};
    socklen_t bytes = sizeof(info);

    io = io_carrier(io);
    if (io->paired || io->watch.fd < 0 ||
        getsockopt(io->watch.fd, IPPROTO_TCP, TCP_INFO, &info, &bytes) < 0)
        return false;
    return (info.tcpi_retransmits >= REPEATS || info.tcpi_probes >= PROBES) &&
           info.tcpi_last_ack_recv >= SILENT_MS;
}

void io_give_up(const struct io *io)
{
    (void)shutdown(io_carrier(io)->watch.fd, SHUT_RDWR);
}
