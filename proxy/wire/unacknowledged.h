/* An early sign that the host at the other end of a TCP connection is gone. It can be wrong, on a
 * path that loses packets, so nothing may be closed because of it.
 *
 * Threads:   the io's.
 */
#pragma once

#include "mesh/base/base.h"

struct io;

/* Something was sent `waited_ms` ago. Has the peer's kernel failed to acknowledge it in time? A
 * busy or stopped process at the other end does not make this true. */
bool io_is_unacknowledged(const struct io *io, int64_t waited_ms);
