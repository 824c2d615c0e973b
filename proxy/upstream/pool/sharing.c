#include "proxy/upstream/pool/sharing.h"

#include "proxy/wire/path.h"

#define LEAST_RTT_MS 30000

bool sharing_is_paused(const struct sharing *s, int64_t now_ms)
{
    return now_ms < s->paused_until_ms;
}

bool sharing_is_forgotten(const struct sharing *s, int64_t now_ms)
{
    return s->pause_ms == 0 || now_ms >= s->paused_until_ms + SHARING_MEMORY_MS;
}

void sharing_pause(struct sharing *s, int64_t now_ms)
{
    if (sharing_is_forgotten(s, now_ms))
        s->pause_ms = SHARING_PAUSE_MIN_MS;
    else if (!sharing_is_paused(s, now_ms))
        s->pause_ms = MIN(2 * s->pause_ms, (int64_t)SHARING_PAUSE_MAX_MS);
    s->paused_until_ms = now_ms + s->pause_ms;
}

bool sharing_admits(struct sharing *s, uint32_t long_bytes, int64_t now_ms)
{
    int64_t leaked = (now_ms - s->long_bytes_at_ms) * SHARING_BYTES_PER_SECOND / 1000;
    int64_t level = MAX(s->long_bytes - leaked, (int64_t)0) + long_bytes;

    s->long_bytes = MIN(level, (int64_t)SHARING_BURST_BYTES);
    s->long_bytes_at_ms = now_ms;
    return level <= SHARING_BURST_BYTES;
}

void sharing_note_rtt(struct sharing *s, uint32_t rtt_us, int64_t now_ms)
{
    s->rtt_us = rtt_us;
    if (s->least_rtt_us > 0 && rtt_us > s->least_rtt_us &&
        now_ms - s->least_rtt_at_ms < LEAST_RTT_MS)
        return;
    s->least_rtt_us = rtt_us;
    s->least_rtt_at_ms = now_ms;
}

bool sharing_wants_ready(const struct sharing *s)
{
    return s->least_rtt_us > PATH_SHORT_US && s->rtt_us - s->least_rtt_us <= s->least_rtt_us / 4;
}
