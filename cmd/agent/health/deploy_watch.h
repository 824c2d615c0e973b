/* Judges whether a new version fails clearly more calls than the other instances.
 *
 * It does if it fails at least twice as often as they did in the same seconds, and chance does not
 * explain that. If they have had no calls, the instance is compared with itself before the deploy.
 * A cold start is allowed for: failures must go on for DEPLOY_WATCH_WARM_MS, and calls whose
 * clients gave up count only if nearly none was answered by the end.
 *
 * Threads:   pure, any.
 * Source:    the probability is that of one table in Fisher's exact test.
 */
#pragma once

#include "mesh/base/base.h"

#define DEPLOY_WATCH_WARM_MS   3000
#define DEPLOY_WATCH_CALLS_MIN 10u /* fewer say nothing in favour of a version */

struct deploy_tally {
    uint64_t calls;
    uint64_t failed, unanswered; /* of these; no call is both */
};

/* It starts zeroed, except for `before`. */
struct deploy_watch {
    struct deploy_tally own, others, before;
    double expected; /* the failures among its calls, at the others' rate of each period */
    int64_t first_failure_ms, last_failure_ms;
    uint64_t calls_at_last_failure;
    bool are_others_stuck; /* they have calls that have long been without a response */
};

void deploy_tally_add(struct deploy_tally *to, struct deploy_tally more);
/* Add the calls of one period. */
void deploy_watch_add(struct deploy_watch *w, struct deploy_tally own, struct deploy_tally others,
                      int64_t now_ms);
/* `is_final`: the time of the watch is over. */
bool deploy_watch_is_bad(const struct deploy_watch *w, bool is_final);
/* Has every call failed or is `waiting`, although the peers serve? There is at least one. */
bool deploy_watch_is_doubtful(const struct deploy_watch *w, uint64_t waiting);
/* Are its `stuck` calls a large part of all, although the others have none? */
bool deploy_watch_hangs(const struct deploy_watch *w, uint64_t stuck);
/* Do its failures stand out, but too few calls have been made to rule out chance? */
bool deploy_watch_needs_more(const struct deploy_watch *w);
