/* What metrics.c, which counts, shares with metrics_sum.c, which adds up and prints. */
#pragma once

#include "proxy/telemetry/metrics/metrics.h"

struct bucket_bound {
    uint64_t twice; /* twice the bound: the first is 0.5 */
    const char *text;
};

extern const struct bucket_bound bucket_bounds[METRICS_BUCKETS];
size_t bucket_of(uint64_t value);
extern const unsigned metrics_of_kind[SERIES_TCP + 1]; /* bits of enum standard_metric */

static inline void add(atomic_ullong *counter, uint64_t n)
{
    atomic_store_explicit(counter, atomic_load_explicit(counter, memory_order_relaxed) + n,
                          memory_order_relaxed);
}

static inline uint64_t get(atomic_ullong *counter)
{
    return atomic_load_explicit(counter, memory_order_relaxed);
}

/* Return the head of the list, for reader threads. */
static inline struct series *first_of(struct metrics *m)
{
    return atomic_load_explicit(&m->first, memory_order_acquire);
}

static inline struct series *next_of(struct series *s)
{
    return atomic_load_explicit(&s->next, memory_order_acquire);
}

void exemplar_put(struct exemplar *e, const uint64_t id[EXEMPLAR_WORDS], uint64_t value,
                  uint64_t wall_ms);
/* False: there is none, or it is being written. */
bool exemplar_read(struct exemplar *e, uint64_t id[EXEMPLAR_WORDS], uint64_t *value,
                   uint64_t *wall_ms);

/* A worker never waits for a scrape: it tries again with its next sweep. */
bool retired_try_lock(struct retired_series *r);
void retired_lock(struct retired_series *r);
void retired_unlock(struct retired_series *r);
/* Keep the counts of a series that its worker drops. The lock must be held. */
void retired_add(struct retired_series *r, struct series *s, int64_t now_ms);
/* The same for counts of another process, which stay on the page until they are idle. */
void retired_add_live(struct retired_series *r, struct series *s, int64_t now_ms);

/* Return the next series of a sum, or NULL. `at` begins at 0. */
struct series *metrics_sum_each(const struct metrics_sum *m, size_t *at);
/* Return the one with the same identity, or NULL. */
struct series *metrics_sum_find(const struct metrics_sum *m, const struct series *s);
