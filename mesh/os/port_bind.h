/* bind() for a TCP listener whose port may lie in the host's range of ephemeral ports.
 *
 * An outgoing connection that had the port keeps it for a minute after its end, in spite of
 * SO_REUSEADDR. Such sockets are removed, which needs CAP_NET_ADMIN or a deputy, and a kernel that
 * can do it. Open connections and listeners are left alone.
 *
 * An agent without capture has neither. Its own connections therefore have SO_REUSEADDR too, and
 * keep no port from a listener.
 */
#pragma once

#include "mesh/base/addr.h"

/* Returns 0, or -1 with errno. */
int port_bind(int fd, const struct addr *at) MUST_USE;
/* Remove such sockets at `at` for a later listener, while this process has the capability. */
void port_clear(const struct addr *at);
/* Return a non-blocking TCP socket for an outgoing connection, or -1 with errno. `mark` is its
 * SO_MARK, and 0 without capture. */
int port_open_outgoing(uint8_t family, uint32_t mark) MUST_USE;
