/* Says which endpoints this host's callers avoid, since when and why: the query {"avoided":true} of
 * docs/reference/http-api.md, for `weft explain` and the console.
 *
 * Threads:   the control thread.
 * Limits:    an endpoint that is used again stays listed for AVOIDED_KEPT_MS, if it was failing,
 *            slow or unreachable. Only the last time is kept.
 */
#pragma once

#include "mesh/base/buf.h"

#define AVOIDED_KEPT_MS 3600000

struct cluster_table;
struct record_query;
struct snapshot;

/* `now_ms` is on the loops' clock, and `wall_ms` is the same moment. `s` may be NULL. */
void avoided_print(struct cluster_table *t, const struct snapshot *s, const struct record_query *q,
                   int64_t now_ms, int64_t wall_ms, struct buf *json);
