/* Judges whether a new version is slow after warming up.
 *
 * Only its latest calls count, in two stretches. They are compared with the calls of the other
 * instances at the same time, and with its own before the deploy, since its machine or its share of
 * the work may always have been slower. Without other instances, only the pages that it served
 * before are compared. A slow instance is given time, and more of it while it is getting faster.
 *
 * Threads:   pure, any.
 */
#pragma once

#include "proxy/telemetry/calls/call_counts.h"

#define DEPLOY_WARMUP_MS 60000 /* or three times the watch, if that is longer */

/* `known` is a sample of `own`: the calls for pages that the instance served before the deploy. */
struct deploy_durations {
    struct call_counts own, known, others;
};

/* It starts zeroed. */
struct deploy_latency {
    struct deploy_durations earlier, latest;
    struct deploy_durations late; /* after half of DEPLOY_WARMUP_MS */
    struct call_counts others;    /* of the whole watch */
    int64_t latest_ms;            /* when that stretch began */
    int64_t faster_ms;            /* when a stretch was last clearly the fastest so far */
    double least_mean_ms;         /* of that stretch */
};

struct deploy_slowness {
    enum { SLOWNESS_NONE, SLOWNESS_WARMING, SLOWNESS_LASTING } kind;
    uint32_t median_ms, usual_ms;
    bool is_by_peers; /* else `usual_ms` is from before the deploy */
};

/* Add the calls of the period that ends at `watched_ms`. */
void deploy_latency_add(struct deploy_latency *l, const struct deploy_durations *period,
                        int64_t watched_ms);
struct deploy_slowness deploy_latency_judge(const struct deploy_latency *l,
                                            const struct call_counts *before, int64_t watched_ms,
                                            int64_t watch_ms);
