/* One connection between two servers, after its upgrade: envelopes, each behind its length.
 *
 * Ownership: embedded in its owner, which is freed only by loop_reap. A channel that is all zero is
 *            closed.
 * Threads:   the server's loop.
 * Limits:    a message has PEERS_BODY_BYTES and a head. A peer that leaves twice as much unread is
 *            dropped.
 */
#pragma once

#include "cmd/server/peers/envelope.h"
#include "proxy/wire/io.h"

struct channel;

struct channel_ops {
    void (*on_message)(struct channel *c, struct str type, const struct envelope *e);
    void (*on_broken)(struct channel *c, const char *why); /* it is closed by then */
};

struct channel {
    const struct channel_ops *ops;
    struct task task;
    struct io io;
    struct bytes in;
    unsigned silent_ticks; /* the owner counts them, and anything that is read resets them */
    bool is_unheard;       /* the other end's last beat says that nothing arrives there */
    bool is_open;
};

/* The caller then moves a connection into `io`, for `task` with a shift of 0, and what was read
 * already into `in`. */
void channel_open(struct channel *c, struct loop *l, const struct channel_ops *ops);
void channel_close(struct channel *c); /* harmless if it is closed */

/* Open the head of a message in `out`. channel_send() closes it and releases `out`. */
struct json_writer channel_begin(struct buf *out, const char *type);
void channel_send(struct channel *c, struct json_writer *w, struct str body);
/* A body that fills one packet of the connection. */
struct str channel_padding(const struct channel *c);
