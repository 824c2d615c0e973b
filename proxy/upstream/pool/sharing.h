/* Decides when the calls of a worker to one endpoint may share a connection.
 *
 * Flow:      upstream_mux.c reports the verdicts on the path and the traffic of shared connections.
 *            Either may pause sharing. Only a shared connection shows loss, so sharing is tried
 *            again after a time, which doubles each time the problem recurs.
 * Threads:   pure; the caller passes the time. A zeroed struct shares.
 */
#pragma once

#include "mesh/base/base.h"

#define SHARING_PAUSE_MIN_MS 10000
#define SHARING_PAUSE_MAX_MS 600000
/* after sharing this long without problems, the pause is reset to its minimum */
#define SHARING_MEMORY_MS 60000
/* Long frames that shared connections may carry, at once and in each second. */
#define SHARING_BURST_BYTES      (1u << 20)
#define SHARING_BYTES_PER_SECOND (128u << 10)

struct sharing {
    int64_t paused_until_ms, pause_ms;
    int64_t long_bytes, long_bytes_at_ms; /* a leaky bucket */
    uint32_t rtt_us, least_rtt_us; /* of new connections: the latest, and the recent minimum */
    int64_t least_rtt_at_ms;
};

bool sharing_is_paused(const struct sharing *s, int64_t now_ms);
/* Begin a pause, or begin the current one again. */
void sharing_pause(struct sharing *s, int64_t now_ms);
/* Count a long frame. False: there are too many for small calls to share a connection with. */
bool sharing_admits(struct sharing *s, uint32_t long_bytes, int64_t now_ms);
/* A new connection has measured this round trip. */
void sharing_note_rtt(struct sharing *s, uint32_t rtt_us, int64_t now_ms);
/* True if it is worth opening connections in advance. That is so only on a high-latency path
 * without queueing: on a saturated link, calls that begin sooner only lengthen the queue. */
bool sharing_wants_ready(const struct sharing *s);
/* True if the last pause ended so long ago that the next one has the minimum length. */
bool sharing_is_forgotten(const struct sharing *s, int64_t now_ms);
