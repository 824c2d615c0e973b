/* Notices within a quarter of a second that the host of a call's endpoint does not respond.
 *
 * Flow:      the owner starts the watch when it has asked for a connection. If the connection is
 *            late and the kernel has no acknowledgement from the host, the endpoint is marked
 *            (unreachable.h), and the owner is told to dial another one: nothing has been sent yet.
 *            A request that was sent on a kept connection marks the endpoint likewise. Its owner is
 *            told only if the first probe is late too, because the request may have arrived.
 * Ownership: embedded in the owner, all zero at first. The pick and the wait outlive the watch.
 * Threads:   the worker's.
 * Limits:    a call moves at most DIAL_MOVES_MAX times.
 */
#pragma once

#include "proxy/upstream/balance/pick.h"
#include "proxy/upstream/upstream.h"

#define DIAL_MOVES_MAX 4u

struct dial_watch;

/* Called from the watch's own task, after the watch has stopped. A better endpoint exists. */
typedef void dial_move_fn(struct dial_watch *d);

struct dial_watch {
    struct task task;
    struct timer timer;
    const struct picked *to; /* NULL: stopped */
    struct upstream_wait *wait;
    const struct stream *stream; /* NULL: still connecting */
    dial_move_fn *move;          /* may be NULL */
    int64_t began_ms;            /* of the dial, and then of the request */
    int64_t marked_ms;           /* when the request first marked the endpoint; 0: it has not */
    unsigned moves;
};

/* Does nothing unless the pick has `is_watched`. */
void dial_watch_start(struct dial_watch *d, const struct picked *to, struct upstream_wait *wait,
                      dial_move_fn *move);
/* The connection is there. The watch goes on for the request on `stream`, unless that is NULL. */
void dial_watch_connected(struct dial_watch *d, const struct stream *stream);
/* Call this before the wait is cancelled or the stream is released: a call that is given up early
 * may already show that the host is gone. Harmless if it is stopped. */
void dial_watch_stop(struct dial_watch *d);
