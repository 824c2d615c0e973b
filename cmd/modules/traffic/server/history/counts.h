/* GET /v1/traffic/counts: the history, summed by any of its dimensions. cmd/server/api/shapes.yaml
 * has the response. Its `from` and `to` are the period that it really covers. In rows by route or
 * cause, a refusal by the destination shows as the status that the caller got.
 *
 * Ownership: the texts of a query are in the arena that it was read with.
 */
#pragma once

#include "cmd/modules/traffic/server/history/history.h"
#include "mesh/base/err.h"

#define COUNTS_ROWS 1000u /* the default for `limit` */
/* Limit (Telemetry): `limit` of a query for counts. If exceeded: The query is refused. */
#define COUNTS_ROWS_MAX 20000u
/* Limit (Telemetry): Rows of a query for counts over time.
 * If exceeded: Further ones are left out. */
#define COUNTS_SERIES_MAX 200u
/* Limit (Telemetry): Points in a row of counts over time. If exceeded: The step is made longer. */
#define COUNTS_POINTS_MAX 360

struct serve_request;
struct traffic_scope;

struct time_range {
    int64_t from_ms, to_ms;
    int64_t last_ms; /* if not 0, the range is this long and ends now */
};

struct counts_query {
    struct time_range range;
    unsigned by;                    /* bits of enum dimension */
    struct str filters[DIMENSIONS]; /* p is NULL: any */
    bool wants_destination;
    int64_t step_ms; /* 0: no series */
    size_t limit;
    const struct traffic_scope *scope; /* NULL: all calls */
};

int time_range_read(const struct serve_request *r, struct arena *a, struct time_range *out,
                    struct err *err) MUST_USE;
/* Narrow a range to what the history knows, and widen it to whole steps. */
struct time_range time_range_covered(struct time_range wanted, const struct history *h);
/* Write the members from, to and gaps. */
void time_range_write(struct time_range covered, const struct history *h, struct json_writer *w);

int counts_query_read(const struct serve_request *r, struct arena *a, struct counts_query *out,
                      struct err *err) MUST_USE;
/* Write the members of the response that come from the history. Returns the time covered. */
struct time_range counts_write(const struct counts_query *q, const struct history *h,
                               struct json_writer *w);
