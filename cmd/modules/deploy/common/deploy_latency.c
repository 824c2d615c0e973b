#include "cmd/modules/deploy/common/deploy_latency.h"

#include <math.h>

#include "proxy/telemetry/calls/call_comparison.h"

#define STRETCH_MS    5000 /* at least, and it has CALL_BASELINE_MIN calls */
#define FASTER        0.9  /* of the least mean so far */
#define BEFORE_FACTOR 2u
#define WARMUPS_MAX   3 /* of an instance that keeps getting faster */

static void add_durations(struct deploy_durations *to, const struct deploy_durations *more)
{
    call_counts_add(&to->own, &more->own);
    call_counts_add(&to->known, &more->known);
    call_counts_add(&to->others, &more->others);
}

void deploy_latency_add(struct deploy_latency *l, const struct deploy_durations *period,
                        int64_t watched_ms)
{
    uint64_t calls;
    double mean_ms;

    add_durations(&l->latest, period);
    if (2 * watched_ms > DEPLOY_WARMUP_MS)
        add_durations(&l->late, period);
    call_counts_add(&l->others, &period->others);
    calls = call_counts_timed(&l->latest.own);
    if (calls < CALL_BASELINE_MIN || watched_ms - l->latest_ms < STRETCH_MS)
        return;
    mean_ms = (double)l->latest.own.n[COUNTER_SUM_MS] / (double)calls;
    if (l->latest_ms == 0 || mean_ms < FASTER * l->least_mean_ms) {
        l->faster_ms = l->latest_ms ? watched_ms : 0;
        l->least_mean_ms = mean_ms;
    }
    l->earlier = l->latest;
    l->latest = (struct deploy_durations){0};
    l->latest_ms = watched_ms;
}

static bool is_enough(const struct call_counts *c)
{
    return call_counts_timed(c) >= CALL_BASELINE_MIN;
}

/* The latest calls may all be from its start, so later ones must be slow too. */
struct deploy_slowness deploy_latency_judge(const struct deploy_latency *l,
                                            const struct call_counts *before, int64_t watched_ms,
                                            int64_t watch_ms)
{
    const int64_t warmup_ms = MAX(3 * watch_ms, DEPLOY_WARMUP_MS);
    const bool is_warm = watched_ms >= WARMUPS_MAX * warmup_ms ||
                         (watched_ms >= warmup_ms && watched_ms - l->faster_ms >= warmup_ms / 2);
    struct deploy_slowness s = {.is_by_peers = is_enough(&l->others)};
    struct deploy_durations recent = l->earlier;
    const struct call_counts *own = &recent.known, *late = &l->late.known, *usual = before;
    double evidence;

    add_durations(&recent, &l->latest);
    if (s.is_by_peers) {
        own = &recent.own;
        late = &l->late.own;
        usual = is_enough(&recent.others) ? &recent.others : &l->others;
    }
    evidence = call_compare_latency(own, usual, CALL_SLOW_FACTOR);
    if (is_enough(before))
        evidence = fmin(evidence, call_compare_latency(own, before, BEFORE_FACTOR));
    s.median_ms = call_counts_quantile(own, 50);
    s.usual_ms = call_counts_quantile(usual, 50);
    if (!is_warm && evidence >= CALL_EVIDENCE_DOUBTFUL)
        s.kind = SLOWNESS_WARMING;
    else if (evidence >= CALL_EVIDENCE_CLEAR && is_enough(own) &&
             call_compare_latency(late, usual, CALL_SLOW_FACTOR) >= CALL_EVIDENCE_CLEAR)
        s.kind = SLOWNESS_LASTING;
    return s;
}
