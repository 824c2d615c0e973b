/* What the kernel knows about the network path of a TCP connection, and whether calls that share
 * the connection would delay each other.
 *
 * Flow:      path_read takes a sample; path_judge compares it with the previous one.
 * Limits:    Linux before 5.4 does not count packets that arrive out of order, so it shows only
 *            the loss of what this side sends.
 * Units:     *_us microseconds.
 */
#pragma once

#include "mesh/base/base.h"

struct io;

#define PATH_SHORT_US  5000 /* the longest round trip of a short path */
#define PATH_SAMPLE_MS 10   /* at least, between the samples of a connection */
/* Fits the least MTU of IPv6, which tunnels preserve. On a path that drops longer packets without
 * an ICMP message, one of them would stop a shared connection for good. */
#define PATH_SAFE_SEGMENT_BYTES 1220

struct path_sample {
    uint32_t least_rtt_us;
    uint32_t rtt_us;          /* smoothed; includes queues and delayed acknowledgements */
    uint32_t packets, losses; /* in both directions, since the connection began */
    bool has_unsent, has_unacknowledged;
    uint8_t timeouts;   /* after which the oldest packet in flight was sent again */
    uint32_t silent_ms; /* since anything arrived */
};

/* Zeroed for a new connection. */
struct path_history {
    uint32_t packets, losses;
    uint32_t loss_debt; /* packets that must pass until the recent losses are forgotten */
    unsigned queued_samples;
};

enum path_verdict { PATH_CLEAN, PATH_LONG, PATH_LOSSY, PATH_QUEUED };

/* All zero for an io that is no TCP socket. */
struct path_sample path_read(const struct io *io);
enum path_verdict path_judge(struct path_history *h, const struct path_sample *s);
const char *path_verdict_text(enum path_verdict v);
/* The time after which an answer, or at least an acknowledgement, is overdue. */
int64_t path_overdue_ms(uint32_t rtt_us);

/* Keep little unsent data in the socket, so that the order of sending is decided late. */
void path_limit_unsent(const struct io *io);
