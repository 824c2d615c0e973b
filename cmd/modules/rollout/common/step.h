/* Judges one step of a rollout, from the calls that both versions have had since it began.
 *
 * Each end is judged apart, and the worse one counts: callers see failed connections, and
 * destinations see the errors that a retry has hidden. A clear difference in failures ends the step
 * at once. A doubt, such as too few calls or a version that is still getting faster, prolongs it to
 * STEP_LENGTHS_MAX times its length. The comparisons are those of weft deploy.
 *
 * Threads:   pure, any.
 */
#pragma once

#include "cmd/modules/deploy/common/deploy_latency.h"

#define STEP_LENGTHS_MAX 3

enum step_end { STEP_SOURCE, STEP_DESTINATION, STEP_ENDS };

struct step_limits {
    int64_t each_ms;
    double max_failures; /* the share by which the new version may exceed the old one */
    uint32_t max_p95_ms; /* 0: its latency is compared with the old version's */
    uint64_t min_calls;
};

struct step_calls {
    struct call_counts old[STEP_ENDS], new[STEP_ENDS];
};

struct step {
    unsigned percent;
    struct call_counts past[STEP_ENDS]; /* of the old version, for when that gets no calls */
    struct step_calls calls;
    struct step_calls streak; /* of the latest periods in which the old version has many errors */
    uint64_t calm_calls;      /* of the old version, since the latest such period */
    struct deploy_latency latency[STEP_ENDS];
    int64_t lasted_ms;
    int64_t counted_ms; /* without the periods of an outage of both versions */
    int64_t first_failure_ms, last_failure_ms;
    bool is_in_outage;
    bool is_silent; /* the latest period lacks a host of the new version */
};

enum step_verdict {
    STEP_UNDECIDED,
    STEP_GOOD,
    STEP_FAILS,
    STEP_REJECTS, /* with a status of 4xx, or a redirect */
    STEP_DROPS,   /* connections, and its agent repeats the calls */
    STEP_SLOW,
    /* With these, the step could not be judged in its longest time. */
    STEP_FEW_CALLS,
    STEP_SILENT,
    STEP_OUTAGE,
};

/* Return the step that follows one, which is zeroed before the first. */
struct step step_next(const struct step *s, unsigned percent);
/* Add the calls of the period that ends at `lasted_ms`. */
void step_add(struct step *s, const struct step_limits *l, const struct step_calls *period,
              int64_t lasted_ms);
/* Sets *end to the one that has decided, or else to the one with more calls. */
enum step_verdict step_judge(const struct step *s, const struct step_limits *l, enum step_end *end);
/* The calls of the old version with which those of the new one are compared. */
const struct call_counts *step_baseline(const struct step *s, enum step_end end);
double step_share(const struct call_counts *c, enum counter which);
