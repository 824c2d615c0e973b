/* What the kernel knows of a TCP connection. */
#pragma once

#include "mesh/base/addr.h"

struct tcp_info; /* of <linux/tcp.h>; that of <netinet/tcp.h> is shorter */

/* False, and all zero, unless `fd` is a TCP socket. An older kernel leaves newer members zero. */
bool tcp_read_info(int fd, struct tcp_info *info);
bool tcp_is_connecting(const struct tcp_info *info);
/* How many bytes the peer has acknowledged. False if the connection is no longer established. */
bool tcp_acked_bytes(int fd, uint64_t *bytes) MUST_USE;
/* The destination of an accepted connection before NAT. `family` is that of its packets. */
bool tcp_original_destination(int fd, uint8_t family, struct addr *out) MUST_USE;
