/* The counts of a span of the history, sorted by service, and their sums by any dimension.
 *
 * Ownership: everything is allocated in the caller's arena, and is valid until the history changes.
 * Units:     *_ms are of the wall clock.
 */
#pragma once

#include "cmd/modules/traffic/server/history/history.h"

#define WINDOW_SLOW_MS 100u /* see `slow_steps` */

/* The counts of one key in one step. */
struct window_sample {
    const struct history_step *step;
    struct str packed;
    struct window_sample *earlier;
};

/* The counts of one key in a window. */
struct window_entry {
    const struct history_key *key;
    bool is_repeat;
    struct call_counts counts;
    int64_t first_ms, last_ms;
    uint32_t slow_steps;           /* a bit for each step with a call of more than WINDOW_SLOW_MS */
    struct window_sample *samples; /* the latest first */
    struct window_entry *next;     /* of its service */
};

struct call_window {
    int64_t from_ms, to_ms;
    bool has_gap;        /* an agent has lost counts */
    struct map services; /* texts[BY_SERVICE] of a key -> the first struct window_entry */
};

/* The calls of a service that have one value in a dimension. */
struct window_part {
    enum dimension by;
    const struct history_key *key; /* any of its keys */
    struct both_ends ends;
    struct call_counts counts;  /* combined */
    struct call_counts arrived; /* as the destination reports them */
    uint32_t slow_steps;
    bool has_cause; /* a call was delayed or ended by an agent */
    struct window_part *next;
};

/* Sum the steps that overlap the `length_ms` before `to_ms`. */
void call_window_init(struct call_window *w, const struct history *h, int64_t length_ms,
                      int64_t to_ms, struct arena *a);
void call_window_done(struct call_window *w);
/* Return the entries of a service, or NULL. */
struct window_entry *window_entries(const struct call_window *w, const struct party *service);
/* Return the parts of a service's entries. */
struct window_part *window_split(const struct call_window *w, const struct window_entry *entries,
                                 enum dimension by, struct arena *a);
bool window_part_has(const struct window_part *p, const struct history_key *k);
struct call_counts window_sample_counts(const struct window_sample *s);

/* The mean bytes of the TCP connections, in both directions. */
uint64_t connection_bytes(const struct call_counts *c);
/* True if the client disconnected before the response began. */
bool is_departure(const struct history_key *k);
/* True if the TCP connections ended without an error. Any of them that count as failed got no
 * response. */
bool is_abandoned(const struct history_key *k);
