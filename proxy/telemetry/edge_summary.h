/* Who has called whom, summed from what an agent keeps anyway: its latest records (recorder.h), and
 * the counters of TCP connections that are still open (metrics.h). It answers a query with
 * "summary" and "edges" (record_query.h), and keeps nothing between queries.
 *
 * The response is {"services":[ROW, ...], "next", "missed"}. A row has:
 *
 *   reporter, caller, service, version   as in a record
 *   address            of the caller, if the reporter is the destination
 *   tcp                true: it counts connections, and has no latency
 *   age                seconds since its calls ended; from EDGE_RECENT_S on in steps of EDGE_STEP_S
 *   span               seconds for which the agent's records are complete; only without a cursor
 *   requests           all calls; of them, `refused`, `failed` otherwise, and `plaintext`
 *   retries            the caller's further tries, each of which a destination may have counted
 *   broken             the destination's refusals that the caller's agent takes for failures
 *   sumMs, latency     their durations; the histogram only up to the age of EDGE_RECENT_S
 *   open               connections that have not ended
 *   estimated          true: records were overwritten since the cursor, and the counts are scaled
 *   records            if estimated: the number of calls before scaling
 *
 * "missed" counts the records that found no room in EDGE_ROWS_MAX rows.
 *
 * Threads:   any.
 */
#pragma once

#include "proxy/telemetry/record_query.h"

#define EDGE_ROWS_MAX 2000u
#define EDGE_RECENT_S 20
#define EDGE_STEP_S   30
#define EDGE_SPAN_S   3600

struct metrics;

/* There is one recorder and one table for each of `count` workers. */
void edge_summary_run(const struct record_query *q, struct recorder *const *recorders,
                      struct metrics *const *tables, size_t count, struct buf *json);
