#include "mesh/os/half_open.h"

#include <linux/tcp.h>
#include <netinet/in.h>
#include <sys/socket.h>
#include <unistd.h>

#include "mesh/os/tcp_info.h"

static void set_abortive_close(int fd, bool is_on)
{
    const struct linger linger = {.l_onoff = is_on};

    (void)setsockopt(fd, SOL_SOCKET, SO_LINGER, &linger, sizeof(linger)); /* best effort */
}

void half_open_prepare(int fd)
{
    const int off = 0;

    (void)setsockopt(fd, IPPROTO_TCP, TCP_QUICKACK, &off, sizeof(off)); /* best effort */
    set_abortive_close(fd, true);
}

void half_open_complete(int fd)
{
    set_abortive_close(fd, false);
    (void)close(fd); /* it carried nothing */
}

void half_open_abort(int fd)
{
    struct tcp_info info;
    const bool has_sent_only_syns =
        tcp_read_info(fd, &info) && info.tcpi_segs_out == info.tcpi_total_retrans + 1;

    if (has_sent_only_syns)
        (void)close(fd); /* it carried nothing */
    else
        half_open_complete(fd);
}
