/* Distinguishes a service that hangs from one that holds calls on purpose, as for long polling, and
 * from clients that cancel their calls.
 *
 * An instance is unresponsive (`mute` in the code) if it has answered nothing while it would
 * usually have answered many calls. Calls that wait there, or are cancelled, count immediately. At
 * other instances they count only if they took longer than responses usually do, are not normal for
 * the service, and have occurred for some time.
 *
 * Ownership: the struct points into the entries and the past that it was made from.
 */
#pragma once

#include "cmd/modules/traffic/server/detect/baseline.h"

struct hang_detection {
    const struct past *past;
    struct map mute;    /* names of the unresponsive instances */
    struct map callers; /* texts[BY_CALLER] of those that have been served */
    const struct window_entry *entries;
    bool is_all_mute; /* the whole service is unresponsive */
    bool is_serving;  /* it has served several calls in the last minute */
    bool holds_calls; /* waiting calls are normal for it, or it answers many calls late */
    /* About as many calls are waiting as are usually in progress. This indicates long polling: its
     * clients always have one call open, with or without new data, whereas other calls
     * accumulate. */
    bool has_same_clients;
    bool is_early; /* late answers may still come */
};

/* `entries` are those of a service in the window, which covers some minutes. */
void hang_detection_init(struct hang_detection *p, const struct call_window *w,
                         const struct window_entry *entries, const struct past *past,
                         struct arena *a);
void hang_detection_done(struct hang_detection *p);
/* Return how many calls of an entry were cancelled by clients and do not indicate a fault of the
 * service. */
uint64_t hang_detection_excused(const struct hang_detection *p, const struct window_entry *e);
/* True if the caller of a key has been served in the window. Another caller may be a batch job
 * whose requests take far longer. */
bool hang_detection_knows_caller(const struct hang_detection *p, const struct history_key *k);
/* Return the age from which the waiting calls of a key are overdue. */
unsigned hang_detection_overdue_age(const struct hang_detection *p, const struct history_key *k);
