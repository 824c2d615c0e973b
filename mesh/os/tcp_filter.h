/* Socket filters that drop segments before TCP sees them. Resets always pass.
 *
 * Recent kernels take such a filter only from CAP_NET_ADMIN. There the deputy attaches it, if this
 * process has one (deputy.h).
 *
 * Errors:    0, or -1 with errno.
 * Threads:   any.
 */
#pragma once

#include "mesh/base/err.h"

enum tcp_filter {
    TCP_FILTER_PROBES, /* segments without data or FIN */
    TCP_FILTER_ALL,
};

int tcp_filter_attach(int fd, enum tcp_filter dropped) MUST_USE;
int tcp_filter_detach(int fd) MUST_USE;
