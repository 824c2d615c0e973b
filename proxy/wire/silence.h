/* What the kernel knows about a TCP peer: whether it answers, and what it has acknowledged.
 *
 * Silence is a reason to send new calls elsewhere. It ends no established call, because the path
 * may return. TCP_USER_TIMEOUT is not used: it also cuts a live peer that does not read
 * (tcp_probe_timer), which an upload or a database may do for minutes.
 *
 * Threads:   the io's.
 */
#pragma once

#include "mesh/base/base.h"

struct io;

/* The time since the peer's last acknowledgement, if retransmissions or probes have gone
 * unanswered. Otherwise 0, as always for an in-memory pair. */
int64_t io_silent_ms(const struct io *io);
static inline bool io_is_silent(const struct io *io)
{
    return io_silent_ms(io) > 0;
}
/* While the path loses packets: how long TCP may take to resume in both directions if the path
 * returns now. Otherwise 0. */
int64_t io_recovery_ms(const struct io *io);
/* The silence after which keep-alive probes would end the connection if it were idle. */
int64_t io_probe_limit_ms(const struct io *io);
/* Make the kernel send a keep-alive probe now, on a connection that has been silent for a second.
 * Returns what io_keepalive_restore needs to restore its timer. */
int io_keepalive_probe_now(const struct io *io);
void io_keepalive_restore(const struct io *io, int after_s);

/* The kernel's evidence on a peer, for a caller that polls while it awaits an ACK. */
struct peer_liveness {
    bool awaits_ack;   /* a probe or a retransmission awaits its answer */
    bool is_silent;    /* several have had none */
    uint32_t segments; /* received so far, including the peer's own probes */
    int64_t quiet_ms;  /* since the last acknowledgement */
};

struct peer_liveness io_peer_liveness(const struct io *io);
/* Repeat an unanswered keep-alive probe once a second, at first. This uses up a twelfth of the
 * probes at most. Several streams of a connection may call it. */
void io_keepalive_repeat(const struct io *io);

/* Shut the socket down; the owner sees the end at its next turn. */
void io_give_up(const struct io *io);

/* About how many written bytes the peer's host has not acknowledged, not counting the end of the
 * output. There is no event for a change. If the rest can no longer arrive, the io fails. */
size_t io_unconfirmed(struct io *io);
