/* Judges the calls of a new version. It is bad if its share of one kind of error is clearly above
 * the usual one, which is that of its peers now, or its own before the deploy if they have too few
 * calls. Clearly means at least twice as high, for DEPLOY_WATCH_BRIEF_MS, and beyond chance.
 *
 * Callers avoid an instance that fails, so it may get few calls. An unclear result therefore
 * extends the watch, and so does an outage of all instances. One that then still serves no call,
 * fails most, or keeps many waiting, is bad whatever is usual. So is a slow one (deploy_latency.h).
 *
 * Threads:   pure, any.
 */
#pragma once

#include "cmd/modules/deploy/common/deploy_latency.h"

#define DEPLOY_WATCH_BRIEF_MS  3000
#define DEPLOY_WATCH_CALLS_MIN 10u /* fewer calls are no evidence that a version is good */

enum deploy_error { DEPLOY_5XX, DEPLOY_4XX, DEPLOY_ERRORS };

struct deploy_tally {
    uint64_t calls, errors[DEPLOY_ERRORS];
    uint64_t unanswered; /* of DEPLOY_5XX: their callers gave up */
};

/* It starts zeroed, except for `before`. */
struct deploy_watch {
    /* `known` is a sample of the calls for pages that the instance served before the deploy. */
    struct deploy_tally own, known, others;
    struct deploy_tally addressed; /* those of `own` that came by address */
    uint64_t peers;                /* the most instances that `others` was counted at */
    struct deploy_past {
        struct deploy_tally own, known;
        bool had_stuck, had_failures; /* the second: callers may still avoid it */
        bool had_callers;             /* by name */
        struct call_counts durations; /* of `known` */
        struct call_counts unchecked; /* the same without requests for the page of its check */
    } before;
    struct deploy_errors {
        /* the errors expected among its calls, at the other instances' error rate in each period */
        double expected;
        int64_t first_ms, last_ms;
        uint64_t answered, calls_at_last;
    } errors[DEPLOY_ERRORS];
    struct deploy_latency latency;
    /* Balancers and monitors may request the page of its check more often than callers do all
     * others. This has the rest of `known`. */
    struct deploy_latency unchecked;
    int64_t watched_ms;      /* without the time in which callers may not have used it */
    uint64_t waiting, stuck; /* its requests without a response, as in call_counts.h */
    bool have_others_stuck;
};

enum deploy_verdict {
    DEPLOY_UNDECIDED,
    DEPLOY_GOOD,
    DEPLOY_FAILS,
    DEPLOY_REJECTS,
    DEPLOY_HANGS,
    DEPLOY_SLOW
};

void deploy_tally_add(struct deploy_tally *to, struct deploy_tally more);
/* Has `t` fewer errors, beyond chance? */
bool deploy_is_clearly_better(struct deploy_tally t, struct deploy_tally than);
/* Return the baseline in consecutive periods: all but those of an outage, in which most calls
 * failed, or the best run of at least `length` of them if it has clearly fewer errors. */
struct deploy_tally deploy_baseline(const struct deploy_tally *all, size_t count, size_t length);
/* Add the calls of the period that ends at `watched_ms`. */
void deploy_watch_add(struct deploy_watch *w, struct deploy_tally own, struct deploy_tally others,
                      int64_t watched_ms);
/* Do the callers that it had by name use only the other instances? */
bool deploy_watch_is_passed_over(const struct deploy_watch *w);
enum deploy_verdict deploy_watch_judge(const struct deploy_watch *w, int64_t watch_ms);
struct deploy_slowness deploy_watch_slowness(const struct deploy_watch *w, int64_t watch_ms);
