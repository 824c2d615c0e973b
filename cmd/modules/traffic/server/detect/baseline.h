/* The baseline of a service: its statistics for the last half hour, excluding the last three
 * minutes. For a newer service, the baseline covers the first quarter of its lifetime.
 *
 * An incident keeps the baseline that it began with, so that a fault never becomes part of the
 * baseline.
 *
 * Ownership: everything is allocated in the caller's arena.
 */
#pragma once

#include "cmd/modules/traffic/server/history/windows.h"

#define BASELINE_MS    1800000
#define BASELINE_CALLS 20u /* the minimum of served calls for a baseline */
#define BASELINE_SIZES 64u /* histogram buckets, each 1.5 times as large as the previous one */

struct baseline {
    uint32_t per_hour;        /* served calls; 0: too few, and nothing else is known */
    uint32_t prompt_per_hour; /* those of them that took at most twice the median */
    uint32_t median_ms;       /* of the served calls */
    uint32_t tail_ms;         /* 99% of them were answered within this time */
    uint32_t waiting;         /* the most calls that waited at one time */
    uint32_t held_age; /* call_counts_overdue_age() of the calls that their clients gave up */
    uint32_t busy_ms;  /* the total duration of the served calls, per second */
    /* 90% of the TCP connections carried at least this many bytes, and lasted at least this
     * long. */
    uint32_t connection_bytes, connection_ms;
};

/* The baseline of a service, and other statistics of its last half hour. */
struct past {
    struct baseline usual;
    uint32_t unserved_per_hour; /* over the period of `usual`, even if that has too few calls */
    bool is_young;              /* `usual` has calls of the last three minutes */
    unsigned answer_age;        /* call_counts_overdue_age() of all served calls, until now */
    int64_t first_ms;           /* the time of its first call in the half hour */
    /* private */
    int64_t until_ms;
    const struct history_step *last_step, *waiting_step;
    uint64_t waiting, unserved;
    struct call_counts served;
    uint64_t by_bytes[BASELINE_SIZES], by_ms[BASELINE_SIZES]; /* connections */
};

/* Fill in the past of services. The keys of the map are texts[BY_SERVICE] of the history, and its
 * values zeroed structs. */
void baseline_gather(const struct history *h, int64_t at_ms, const struct map *pasts,
                     struct arena *a);
/* Return the number of calls expected in `length_ms` at the given rate. */
uint64_t baseline_calls(uint32_t per_hour, int64_t length_ms);

void baseline_write(const struct baseline *u, struct json_writer *w); /* members of an object */
struct baseline baseline_read(const struct node *n);                  /* NULL is fine */
