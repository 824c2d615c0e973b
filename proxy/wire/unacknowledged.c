#include "proxy/wire/unacknowledged.h"

#include <netinet/in.h>
#include <netinet/tcp.h>
#include <sys/socket.h>

#include "proxy/wire/io.h"

#define DELAYED_ACK_MS 200 /* the most that common systems wait */

bool io_is_unacknowledged(const struct io *io, int64_t waited_ms)
{
    struct tcp_info info = {0};
    socklen_t bytes = sizeof(info);
    int64_t overdue_ms;

    io = io_carrier(io);
    if (io->paired || io->watch.fd < 0 ||
        getsockopt(io->watch.fd, IPPROTO_TCP, TCP_INFO, &info, &bytes) < 0)
        return false;
    if (info.tcpi_state == TCP_SYN_SENT)
        return true;
    overdue_ms = DELAYED_ACK_MS + 2 * (int64_t)(info.tcpi_rtt / 1000);
    if (info.tcpi_unacked == 0 || info.tcpi_last_ack_recv < overdue_ms)
        return false;
    return info.tcpi_retransmits > 0 ||
           (waited_ms >= overdue_ms && info.tcpi_last_ack_recv >= waited_ms);
}
