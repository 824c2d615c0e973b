/* The health of an endpoint: why it is avoided, until when, how it returns, and in which order
 * endpoints are the last resort.
 *
 * Flow:      detectors (outlier.c, unreachable.c, adaptive.c, the servers' marks) report a cause
 *            and its end. Picks, `weft explain`, /clusters and a host's status read the causes.
 * Return:    a cause ends at its time, or when its detector reports the end. After a failed connect
 *            that time is 1 s, then 2 s, 4 s, up to 30 s. An endpoint that fails or is marked gets
 *            trial calls: each success allows two more, and after three it gets its normal share of
 *            calls again.
 * Order:     endpoints without a cause of CAUSES_LAST, then those with one, then ejected ones. An
 *            ejection assumes that others serve, so the ejected are used again when the others are
 *            gone, cannot be reached, hang or all fail. The exception is a policy that has ejected
 *            every endpoint (maxEjectionPercent 100), which asks for a circuit breaker.
 * Threads:   any, without a lock; a view belongs to its worker. Two trials that end at the same
 *            moment can count as one, which does no harm.
 */
#pragma once

#include <stdatomic.h>

#include "mesh/base/base.h"

struct addr;
struct cluster;
struct cluster_view;
struct endpoint_block;

#define RELAXED_GET(field)        atomic_load_explicit(&(field), memory_order_relaxed)
#define RELAXED_SET(field, value) atomic_store_explicit(&(field), (value), memory_order_relaxed)

/* The members of a set of causes. */
enum endpoint_cause {
    CAUSE_FAILING = 1 << 0,  /* more of its calls fail than at its peers */
    CAUSE_SLOW = 1 << 1,     /* more of its calls are late than at its peers */
    CAUSE_MARKED = 1 << 2,   /* the servers have marked it as failing */
    CAUSE_EJECTED = 1 << 3,  /* by outlier detection */
    CAUSE_LOST = 1 << 4,     /* its host did not respond */
    CAUSE_SUSPECT = 1 << 5,  /* its host may be lost, which a probe will show */
    CAUSE_AWAY = 1 << 6,     /* its neighbours report that its host is down */
    CAUSE_REFUSING = 1 << 7, /* a connection to it failed a short time ago */
    CAUSE_HANGING = 1 << 8,  /* its last calls were abandoned without a response */
};

#define CAUSE_COUNT        9u
#define CAUSES_UNREACHABLE (CAUSE_LOST | CAUSE_SUSPECT)
/* The endpoint is used only where no other can be. */
#define CAUSES_LAST (CAUSES_UNREACHABLE | CAUSE_AWAY | CAUSE_REFUSING | CAUSE_HANGING)
/* The adaptive balancer gives the endpoint fewer calls. */
#define CAUSES_ADAPTIVE (CAUSE_FAILING | CAUSE_SLOW | CAUSE_MARKED)
#define CAUSES_ALL      (CAUSES_LAST | CAUSES_ADAPTIVE | CAUSE_EJECTED)
#define UNTIL_REPORTED  INT64_MAX /* the cause does not end by time alone */

struct endpoint_health {
    atomic_llong until_ms[CAUSE_COUNT]; /* on the loop clock */
    atomic_uint failed_connects;        /* in a row */
    atomic_uint rest_ms;                /* between trials; the detector sets it */
    atomic_llong resting_since_ms;
    atomic_uint passes;      /* calls routed elsewhere since resting_since_ms */
    atomic_uint permits;     /* trials that may begin without waiting */
    atomic_uint good_trials; /* in a row */
    atomic_uint setbacks; /* counts the bad calls; trials from before the last one do not count */
};

/* ---- for detectors ---- */

/* Set the end of a cause; 0 ends it now. Views see a change of CAUSE_EJECTED or CAUSES_LAST after
 * endpoint_uses_invalidate() or cluster_table_refresh_views(). */
void endpoint_report(struct endpoint_block *b, enum endpoint_cause cause, int64_t until_ms);
int64_t endpoint_reported_until_ms(const struct endpoint_block *b, enum endpoint_cause cause);
/* Return those of `causes` that are reported now, even if trials contradict them. */
unsigned endpoint_reported(const struct endpoint_block *b, unsigned causes, int64_t now_ms);
void endpoint_connect_failed(struct cluster_view *v, const struct addr *endpoint, int64_t now_ms);
void endpoint_connect_worked(struct cluster_view *v, const struct addr *endpoint);
/* Apply the servers' failure mark, which expires at that wall-clock time. 0: there is none. */
void endpoint_set_mark(struct endpoint_block *b, int64_t until_wall_ms, int64_t now_ms);

/* ---- trials ---- */

/* True if this call is to be a trial call. `is_wanted` skips the pause between trials. */
bool endpoint_take_trial(struct endpoint_block *b, bool is_wanted, uint64_t *rng, int64_t now_ms);
/* `setbacks` is the value of that counter when the trial began. Returns true if the endpoint has
 * recovered. */
bool endpoint_end_trial(struct endpoint_block *b, unsigned setbacks, bool has_succeeded);
void endpoint_set_back(struct endpoint_block *b, int64_t now_ms); /* a call was bad */

/* ---- for readers ---- */

/* Return those of `causes` for which the endpoint is avoided now. */
unsigned endpoint_causes(const struct endpoint_block *b, unsigned causes, int64_t now_ms);
/* The same for endpoint `i` of a view. With consistent hashing, CAUSE_SUSPECT is ignored, so that
 * keys do not move. */
unsigned endpoint_causes_in(const struct cluster_view *v, size_t i, unsigned causes,
                            int64_t now_ms);
/* Bring v->use up to date; cheap when nothing has changed. */
void endpoint_uses_refresh(struct cluster_view *v, const struct cluster *c, int64_t now_ms);
void endpoint_uses_reset(struct cluster_view *v);      /* all are used until the next refresh */
void endpoint_uses_invalidate(struct cluster_view *v); /* in the views of all workers */
