/* Exponential back-off with jitter, for retries on control threads.
 *
 *     struct backoff retry = {.first_ms = 1000, .max_ms = 60000};
 */
#pragma once

#include <stdint.h>

/* The longest pause between two tries of something without which calls fail. With the try itself,
 * a mesh is whole within 20 s after an outage. test/lint/test_pauses.py lists the longer pauses. */
#define BACKOFF_OUTAGE_MS 10000

struct backoff {
    int64_t first_ms, max_ms;
    unsigned failures; /* since the last success */
};

/* Count a failure and return the delay before the next attempt. Its upper bound starts at first_ms
 * and doubles up to max_ms. The delay is drawn from the upper half of that bound, so that hosts
 * that failed together do not retry together. */
int64_t backoff_next_ms(struct backoff *b);

/* Start again at first_ms, after a success. */
void backoff_reset(struct backoff *b);
