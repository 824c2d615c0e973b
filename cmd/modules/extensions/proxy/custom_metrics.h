/* The counters and gauges that modules and scripts define.
 *
 * Ownership: the proxy's. A metric lasts as long as it does.
 * Threads:   any.
 * Limits:    LIMIT_WASM_METRICS names; changes of further ones are dropped.
 */
#pragma once

#include "mesh/base/buf.h"

/* Limit (Wasm): Metric names of modules and scripts.
 * If exceeded: Further metrics are not exported, and `weft status` has a note. */
#define LIMIT_WASM_METRICS 1000u

struct custom_metrics;

/* Applied in this order. A value does not fall below 0. */
struct custom_change {
    bool is_gauge;
    bool resets;
    uint64_t added, subtracted;
};

struct custom_metrics *custom_metrics_new(void);
void custom_metrics_free(struct custom_metrics *m);

/* Returns the new value. The name gets `prefix` unless it begins with it, and so cannot be one of
 * the agent's own. */
uint64_t custom_metrics_change(struct custom_metrics *m, struct str prefix, struct str name,
                               struct custom_change c);
/* In Prometheus' text format. */
void custom_metrics_print(struct custom_metrics *m, struct buf *out);
