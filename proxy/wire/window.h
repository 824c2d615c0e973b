/* Receive windows that grow with the path, for HTTP/2 and for multiplexed connections.
 *
 * Flow:      a window limits its sender if half of it is read within two round trips. It is then
 *            doubled, or raised to its share of what earlier streams of the connection needed.
 * Limits:    growth is a promise of memory, which the thread's budget must allow (budget.h). It is
 *            given back when the stream ends. A stream never gets more than half of what is left,
 *            in the budget or of WINDOW_GROWTH_MAX, so later ones can grow too.
 */
#pragma once

#include "mesh/base/base.h"

struct io;

#define WINDOW_GROWTH_MAX (32u << 20) /* of the streams of one connection together */

struct window {
    uint32_t size, growth; /* growth: the part of size that was added */
    uint32_t taken;        /* since began_ms */
    int64_t began_ms;
};

/* What the windows of one connection have in common. All zero at first. */
struct window_group {
    uint32_t growth, grown; /* the sum, and the number of windows that have a part in it */
    uint32_t largest;       /* that any has been */
    uint32_t rtt_us;
    int64_t rtt_until_ms; /* then it is read again */
};

/* The reader has taken `n` more bytes of what arrives on `io`. Is the window too small? */
bool window_is_limiting(struct window *w, struct window_group *g, const struct io *io, size_t n);
/* Returns the bytes that were added, which may be none. */
uint32_t window_grow(struct window *w, struct window_group *g, uint32_t size_max);
void window_done(struct window *w, struct window_group *g); /* `g` is NULL if it is gone */
