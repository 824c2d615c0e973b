/* Finds the instances that fail, tells the callers, and reports those that are avoided.
 *
 * Flow:      after each round of traffic.c, the writer (the server that writes to the store)
 *            evaluates the instances of the catalog (marking.h) and stores the marks that have
 *            changed; publish/marks.h takes them to the agents. Every server reports the findings
 *            (avoidance.h). While nothing fails, nothing is stored and no agent is asked.
 * Servers:   each has a history of its own, and a mark is all the state there is. So a new writer
 *            continues where the last one stopped. Without a writer, the marks expire.
 * Errors:    a change that cannot be stored is made again after the next round.
 * Threads:   the server's loop.
 */
#pragma once

#include "cmd/modules/traffic/server/detect/findings.h"
#include "cmd/server/state/state.h"

/* Limit (Telemetry): Instances that the servers have marked as failing in the last ten minutes.
 * If exceeded: Callers must find further ones themselves. */
#define FAILING_MARKS_MAX 1000u
/* Limit (Telemetry): Hosts that a server asks at a time which instances they avoid.
 * If exceeded: Findings of kind `avoided` may be missing. */
#define FAILING_HOSTS_ASKED 300u
#define FAILING_LEASE_MS    180000 /* the lifetime of a mark, unless rounds are far apart */

struct failing;
struct questions;

struct failing *failing_new(struct server_state *s, struct questions *questions);
void failing_free(struct failing *f); /* call before `questions` is freed; NULL is fine */

/* Do the work of one round. `pause_ms` is the longest time until the next. */
void failing_judge(struct failing *f, const struct history *h, int64_t pause_ms,
                   traffic_finding_fn *fn, void *arg);
