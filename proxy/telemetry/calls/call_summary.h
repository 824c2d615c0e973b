/* The answers to a query with "summary" (record_query.h), from the journal of counts. Only a query
 * for an id, a path, a method or a caller's address needs the latest records, and gets estimates.
 *
 * With "edges", the response is {"services":[ROW, ...], "next", "missed"}. A row has:
 *
 *   reporter, caller, service, version, route, status   as in a record
 *   foreign            the caller's identity, if it is of another trust domain
 *   address, port      of the caller if the reporter is the destination, else see `endpoint`
 *   endpoint           its address, if the reporter is the source
 *   grpcStatus, cause  a number; a sentence, unless the call simply ran its course
 *   outcome            outcome_code(), if the cause is an outcome
 *   limit              true: the cause is a limit
 *   tcp                true: it counts connections, and has no latency
 *   byAddress          true: an agent has relayed the calls to the address that was dialled
 *   isPlain, scrape    true: they have arrived without mutual TLS; they are a monitor's
 *   ageMs, lengthMs    when its period ended, and how long that was
 *   lastAgeMs          when the last of its calls was counted
 *   age                seconds since the middle of the period
 *   span               seconds for which the journal is complete; only without a cursor
 *   requests, ...      the counters, as in call_json.h
 *   current            true: `waiting` is that of this moment
 *   waitedMs           the calls have waited at least so long
 *   open               connections that have not ended
 *   estimated          true: it is from records, some of which were overwritten
 *
 * A row {"gapFromMs", "gapToMs"} has the ages between which calls are missing since the cursor.
 *
 * Without "edges", a row sums a version of a service, and `endpoints` has its parts.
 *
 * Threads:   the control thread.
 * Limits:    after a long absence a reader gets the periods in several answers.
 */
#pragma once

#include "proxy/telemetry/calls/call_counts.h"
#include "proxy/telemetry/calls/record_query.h"

#define EDGE_SPAN_S 3600

struct call_journal;
struct metrics;

struct summary_time {
    int64_t now_ms, wall_ms;
};

/* There is one of `tables` for each recorder of the journal. */
void call_summary_run(const struct record_query *q, struct call_journal *j,
                      struct metrics *const *tables, struct summary_time t, struct buf *json);
