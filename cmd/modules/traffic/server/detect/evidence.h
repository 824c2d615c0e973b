/* The evidence of a finding: which calls it is about, when they began, and why they ended.
 *
 * Ownership: the harms of a finding lie in the caller's arena.
 * Units:     *_ms are of the wall clock.
 */
#pragma once

#include "cmd/modules/traffic/server/detect/findings.h"

/* Selects which calls count as bad. Exactly one member is set. */
struct measure {
    uint64_t (*count)(const struct call_counts *c);
    uint32_t slower_ms;     /* requests that took longer */
    uint32_t smaller_bytes; /* TCP connections, if they carried less on average */
};

/* The calls of a service in the window that is judged, and in the longest one. */
struct service_calls {
    const struct window_entry *entries, *longer_entries;
    const struct call_window *longer;
    struct arena *arena;
};

struct evidence {
    struct traffic_finding finding;
    const struct history_key *worst; /* its cause is the most frequent */
    int64_t served_ms;               /* the last good call */
};

uint64_t measure_of(struct measure m, const struct call_counts *c);
/* Return the key whose cause best explains the bad calls of a part. */
const struct history_key *evidence_cause(const struct service_calls *s, const struct window_part *p,
                                         struct measure m);
struct evidence evidence_examine(const struct service_calls *s, const struct window_part *p,
                                 struct measure m);
/* Re-evaluate a finding without its bad calls up to `until_ms`, which belong to an incident that
 * has ended. If enough bad calls have followed, the finding begins later; otherwise it is over. */
void evidence_discount(struct traffic_finding *f, int64_t until_ms);
