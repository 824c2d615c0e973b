/* GET /v1/traffic: the history of the last hour, summed by caller, destination and version.
 *
 * Both ends of a call report it, and either may lack calls. The destination lacks those that never
 * arrived. The caller lacks mirrored requests, and any counts that its agent has lost. An edge
 * shows the load, so the two ends are summed separately, and each number of a period is the greater
 * of the two.
 *
 * Limits:    EDGES_MAX and EDGES_STRANGERS_MAX.
 */
#pragma once

#include "cmd/modules/traffic/server/history/history.h"

/* Limit (Telemetry): Edges of `/v1/traffic`.
 * If exceeded: Further ones are left out, and `incomplete` is set. */
#define EDGES_MAX 20000u
/* Limit (Telemetry): Edges with an outside address or an unknown name.
 * If exceeded: Further ones are counted as `other`. */
#define EDGES_STRANGERS_MAX 500u

struct traffic_scope;

struct edges_filter {
    struct str ns, name; /* of either end; empty: any */
    bool with_history;
    const struct traffic_scope *scope; /* NULL: all calls */
};

/* Write an object for each edge. Returns false if some were left out. */
bool edges_write(const struct history *h, const struct edges_filter *filter, struct json_writer *w);
