/* What the counters of a replaced agent have gained, as text for the agent that serves the page.
 *
 * Format:    a line "KIND METRICS COUNT,COUNT,... LABELS" for each series that has changed. KIND is
 *            an enum series_kind, and METRICS are the bits of the families that it shows.
 * Errors:    a malformed line is left out.
 * Threads:   the control thread.
 */
#pragma once

#include "proxy/telemetry/metrics/metrics.h"

/* Append the growth since the sum `*last`, and replace that with the present one. If it is NULL,
 * nothing is appended. The caller frees it with metrics_sum_free(). */
void metrics_growth_write(struct metrics *const *tables, size_t count, struct metrics_sum **last,
                          int64_t now_ms, struct buf *out);
/* Add such lines to the sums of all tables that share `r`. */
void metrics_growth_read(struct retired_series *r, struct str text, int64_t now_ms);
