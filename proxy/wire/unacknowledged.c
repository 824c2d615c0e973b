#include "proxy/wire/unacknowledged.h"

#include <linux/tcp.h>

#include "mesh/os/tcp_info.h"
#include "proxy/wire/io.h"

#define DELAYED_ACK_MS 200 /* the most that common systems wait */

bool io_is_unacknowledged(const struct io *io, int64_t waited_ms)
{
    struct tcp_info info;
    int64_t overdue_ms;

    io = io_carrier(io);
    if (io->paired || !tcp_read_info(io->watch.fd, &info))
        return false;
    if (tcp_is_connecting(&info))
        return true;
    overdue_ms = DELAYED_ACK_MS + 2 * (int64_t)(info.tcpi_rtt / 1000);
    if (info.tcpi_unacked == 0 || info.tcpi_last_ack_recv < overdue_ms)
        return false;
    return info.tcpi_retransmits > 0 ||
           (waited_ms >= overdue_ms && info.tcpi_last_ack_recv >= waited_ms);
}
