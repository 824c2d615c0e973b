/* Makes a socket stop answering, as if its host were unreachable, so that the timeouts of the
 * program at the other end expire: SO_KEEPALIVE and TCP_USER_TIMEOUT.
 *
 * Flow:      a socket filter drops segments before TCP sees them. Resets always pass. Any output,
 *            and closing, end the mute.
 * Errors:    if the kernel refuses the filter, the socket keeps answering.
 * Threads:   the io's.
 */
#pragma once

#include "proxy/wire/io.h"

enum mute_level {
    MUTE_NONE,
    MUTE_PROBES, /* segments without data or FIN */
    MUTE_ALL,
};

/* Returns 0, or the kernel's error number. Does nothing for an io without a socket. */
int io_mute(struct io *io, enum mute_level level);

static inline void io_unmute(struct io *io)
{
    if (io->mute != MUTE_NONE)
        (void)io_mute(io, MUTE_NONE); /* removing a filter does not fail */
}
