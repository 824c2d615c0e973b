/* Where the NAT rules of this host send a TCP connection.
 *
 * Flow:      a probe sends a SYN (path_probe.h), and connection tracking tells who is to answer.
 * Threads:   any; it waits for a netlink request.
 */
#pragma once

#include "mesh/base/addr.h"

/* `to` is an address of this host, and `mark` that of the agent's sockets. False: the connection
 * is not translated, or that is unknown. */
bool translation_find(const struct addr *to, uint32_t mark, struct addr *out) MUST_USE;
