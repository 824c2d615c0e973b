#include "cmd/agent/health/deploy_watch.h"

#include <math.h>

#define FAILURES_MIN     3u
#define FACTOR           2.0
#define RATE_MIN         0.02
#define UNANSWERED_RATE  0.9
#define UNCOMPARED_RATE  0.5    /* decides if there is nothing to compare with */
#define CHANCE_EARLY     0.0001 /* this test is repeated every second */
#define CHANCE_FINAL     0.001
#define CHANCE_DOUBTFUL  0.01
#define CHANCE_SUSPECT   0.1
#define STUCK_PART       10u /* of its calls */
#define RECOVERED_FACTOR 3u  /* times the usual distance between failures, without one */

static double rate_of(struct deploy_tally t)
{
    return t.calls ? (double)(t.failed + t.unanswered) / (double)t.calls : 0;
}

static struct deploy_tally peers_of(const struct deploy_watch *w)
{
    return w->others.calls ? w->others : w->before;
}

static double log_choose(uint64_t n, uint64_t k)
{
    int sign;

    return lgamma_r((double)n + 1, &sign) - lgamma_r((double)k + 1, &sign) -
           lgamma_r((double)(n - k) + 1, &sign);
}

/* Are so many bad calls of the instance clearly more than its peers have? */
static bool stands_out(const struct deploy_watch *w, uint64_t bad, double chance)
{
    const struct deploy_tally peers = peers_of(w);
    const uint64_t calls = w->own.calls, peers_bad = peers.failed + peers.unanswered;
    const double rate = rate_of((struct deploy_tally){.calls = calls, .failed = bad});

    if (bad < FAILURES_MIN || rate < RATE_MIN || rate < FACTOR * rate_of(peers) ||
        (double)bad < FACTOR * w->expected)
        return false;
    if (peers.calls < DEPLOY_WATCH_CALLS_MIN && calls >= DEPLOY_WATCH_CALLS_MIN)
        return rate >= UNCOMPARED_RATE;
    return log_choose(calls, bad) + log_choose(peers.calls, peers_bad) -
               log_choose(calls + peers.calls, bad + peers_bad) <=
           log(chance);
}

static bool has_lasted(const struct deploy_watch *w)
{
    return w->last_failure_ms - w->first_failure_ms >= DEPLOY_WATCH_WARM_MS;
}

static bool has_recovered(const struct deploy_watch *w)
{
    return (w->own.calls - w->calls_at_last_failure) * w->own.failed >=
           RECOVERED_FACTOR * w->calls_at_last_failure;
}

void deploy_tally_add(struct deploy_tally *to, struct deploy_tally more)
{
    to->calls += more.calls;
    to->failed += more.failed;
    to->unanswered += more.unanswered;
}

void deploy_watch_add(struct deploy_watch *w, struct deploy_tally own, struct deploy_tally others,
                      int64_t now_ms)
{
    if (w->own.failed == 0)
        w->first_failure_ms = w->last_failure_ms = now_ms;
    deploy_tally_add(&w->own, own);
    deploy_tally_add(&w->others, others);
    w->expected += (double)own.calls * rate_of(others);
    if (own.failed > 0) {
        w->last_failure_ms = now_ms;
        w->calls_at_last_failure = w->own.calls;
    }
}

bool deploy_watch_is_bad(const struct deploy_watch *w, bool is_final)
{
    if (!is_final)
        return has_lasted(w) && stands_out(w, w->own.failed, CHANCE_EARLY);
    if (!has_lasted(w) && w->own.failed > 0 && has_recovered(w) &&
        w->own.unanswered < w->own.calls - w->calls_at_last_failure)
        return false;
    if (rate_of(w->own) >= UNANSWERED_RATE)
        return stands_out(w, w->own.failed + w->own.unanswered, CHANCE_FINAL);
    return stands_out(w, w->own.failed, CHANCE_FINAL);
}

bool deploy_watch_is_doubtful(const struct deploy_watch *w, uint64_t waiting)
{
    const uint64_t calls = w->own.calls + waiting;
    const double usual = rate_of(peers_of(w));

    return calls > 0 && w->own.calls == w->own.failed + w->own.unanswered &&
           (peers_of(w).calls > 0 || w->own.failed >= FAILURES_MIN) && FACTOR * usual < 1 &&
           (usual == 0 || (double)calls * log(usual) <= log(CHANCE_DOUBTFUL));
}

bool deploy_watch_hangs(const struct deploy_watch *w, uint64_t stuck)
{
    return stuck > 0 && !w->are_others_stuck && peers_of(w).calls >= DEPLOY_WATCH_CALLS_MIN &&
           stuck * STUCK_PART >= w->own.calls + stuck;
}

bool deploy_watch_needs_more(const struct deploy_watch *w)
{
    return stands_out(w, w->own.failed, CHANCE_SUSPECT) && (has_lasted(w) || !has_recovered(w));
}
