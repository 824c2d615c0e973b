#include "mesh/os/tcp_info.h"

#include <linux/tcp.h>
#include <netinet/in.h>
#include <sys/socket.h>

enum { ESTABLISHED = 1, SYN_SENT }; /* of netinet/tcp.h, which conflicts with linux/tcp.h */

bool tcp_read_info(int fd, struct tcp_info *info)
{
    socklen_t bytes = sizeof(*info);

    *info = (struct tcp_info){0};
    return fd >= 0 && getsockopt(fd, IPPROTO_TCP, TCP_INFO, info, &bytes) == 0;
}

bool tcp_is_connecting(const struct tcp_info *info)
{
    return info->tcpi_state == SYN_SENT;
}

bool tcp_acked_bytes(int fd, uint64_t *bytes)
{
    struct tcp_info info;

    if (!tcp_read_info(fd, &info) || info.tcpi_state != ESTABLISHED)
        return false;
    *bytes = info.tcpi_bytes_acked;
    return true;
}
