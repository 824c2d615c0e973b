/* Lists the clusters whose endpoints may need attention, for the status of a host.
 *
 * Threads:   any; the control thread calls it.
 */
#pragma once

#include "mesh/base/base.h"

struct cluster;
struct cluster_table;
struct snapshot;

struct cluster_health {
    const struct cluster *cluster;
    size_t endpoints;
    size_t ejected; /* by outlier detection */
    /* endpoints whose last connect failed; unknown for CLUSTER_LOCAL */
    size_t unreachable;
    size_t avoided;           /* by the adaptive balancer, for a while and in recent calls */
    size_t unhealthy;         /* in use, because of minHealthPercent */
    uint64_t failed_connects; /* in total */
};

typedef void cluster_health_fn(void *arg, const struct cluster_health *h);
void cluster_health(struct cluster_table *t, const struct snapshot *s, int64_t now_ms,
                    cluster_health_fn *fn, void *arg);

/* Report the calls to each endpoint that has had one. `fn` runs under the table's lock. */
typedef void cluster_calls_fn(void *arg, const struct cluster *c, uint64_t begun, unsigned active);
void cluster_calls(struct cluster_table *t, const struct snapshot *s, cluster_calls_fn *fn,
                   void *arg);
