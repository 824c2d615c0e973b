/* Queries over the latest requests (recorder.h), in JSON. Commands, admin pages and other hosts use
 * the same form. Every member of a query is optional:
 *
 *   id              x-request-id, or a trace id
 *   service         a name, or its prefix up to a dot or colon: "web", "web.shop"
 *   path            a prefix
 *   method, caller
 *   status          "503" or "5xx"
 *   failed          true: only failures, which are kept longer
 *   waiting         true: only requests still without a response after RECORDER_WAIT_MS
 *   after           the "next" of an earlier response: only what has ended since
 *   limit           the most records to return, the latest first (RECORD_QUERY_LIMIT)
 *   summary         true: totals for each service instead of the requests (call_summary.h)
 *   edges           true, with summary: totals for each caller and service
 *   paths           true, with summary and service alone: totals for each path (path_counts.h)
 *   kinds           true: the kinds of calls of the last hour (call_kinds.h) instead of requests
 *   avoided         true: the endpoints that are avoided (proxy/upstream/health/avoided.h) instead
 *   trials, outside true: one item about the host (cmd/agent/link/host_items.h) instead
 *
 * The response is {"items":[...], "next":"...", "missed":N}, where "missed" counts the records that
 * were overwritten since "after". A summary has {"services":[{"service", "reporter", "requests",
 * "failed", "latency":[[MS, COUNT], ...]}]}: COUNT requests took at most MS, and more than the
 * previous bound.
 *
 * Ownership: the strings of a query point into the document that it was read from.
 * Threads:   any.
 */
#pragma once

#include "mesh/base/limits.h"
#include "mesh/format/node.h"
#include "proxy/telemetry/calls/recorder.h"

/* Limit (Telemetry): Requests in a response to `weft tap` or `explain`.
 * If exceeded: The rest are counted as missed. */
#define RECORD_QUERY_LIMIT    1000u
#define RECORD_QUERY_TEXT_MAX 2048u /* of a member: a server sends the question to each agent */

struct record_query {
    struct str id, service, path, method, caller;
    uint32_t status_from, status_to; /* 0: any */
    bool only_failed, only_waiting, is_summary, wants_edges, wants_kinds, wants_avoided, has_after;
    bool wants_paths, wants_trials, wants_outside;
    uint64_t after[LIMIT_WORKERS];
    size_t limit;
};

/* Parse a query; NULL matches everything. ERR_INVALID names the bad member. */
int record_query_read(const struct node *n, struct record_query *out, struct err *err);
bool record_matches(const struct record *r, const struct record_query *q);
bool record_query_wants_service(const struct record_query *q, struct str service);
/* `with_paths`: the reader may see request paths. */
void record_query_run(const struct record_query *q, struct recorder *const *of, size_t count,
                      bool with_paths, struct buf *json);
/* Answer a query with "paths". */
void record_query_paths(const struct record_query *q, struct recorder *const *of, size_t count,
                        int64_t wall_ms, struct buf *json);
/* Would the response, or what matches, reveal the paths of requests? */
bool record_query_reveals_paths(const struct record_query *q);
/* The first record of worker `i` that the query wants, and the member "next" of its response. */
uint64_t record_query_cursor(const struct record_query *q, const struct recorder *r, size_t i);
void record_query_print_cursor(const uint64_t *next, size_t count, struct json_writer *w);

#define RECORD_QUERY_FAILURES 50u /* of each worker */
/* The last failures, as a list, the latest first. */
void record_query_failures(struct recorder *const *of, size_t count, bool with_paths,
                           struct buf *json);
