/* Makes a socket stop answering, as if its host were unreachable, so that the timeouts of the
 * program at the other end expire: SO_KEEPALIVE and TCP_USER_TIMEOUT.
 *
 * Flow:      a socket filter drops segments before TCP sees them. Resets always pass. Any output,
 *            and closing, end the mute. Where the kernel refuses the filter, what should pass does
 *            so only after the next io_mute(), so the caller repeats that call.
 * Errors:    if the kernel refuses both ways, the socket keeps answering.
 * Threads:   the io's.
 */
#pragma once

#include "proxy/wire/io.h"

enum mute_level {
    MUTE_NONE,
    MUTE_PROBES, /* segments without data or FIN */
    MUTE_ALL,
};

/* An agent without capture may not attach a filter on recent kernels. It demands the highest TTL
 * instead. That also drops data and resets, so it reads the peer's socket to learn of them. */
enum mute_way {
    MUTE_BY_FILTER,
    MUTE_BY_TTL,      /* the peer's socket is closed, or in another network namespace */
    MUTE_BY_TTL_SEEN, /* it was open at the last call, so its absence means a reset */
};

/* Returns 0, or the kernel's error number. Does nothing for an io without a socket. */
int io_mute(struct io *io, enum mute_level level);

static inline void io_unmute(struct io *io)
{
    if (io->mute != MUTE_NONE)
        (void)io_mute(io, MUTE_NONE); /* removing a filter does not fail */
}
