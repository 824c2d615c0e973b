/* Istio's metrics of the connections that a predecessor still serves (handover.h). The agent that
 * serves the page adds them to its own, so that they outlast the predecessor.
 *
 * Flow:      the predecessor writes what its counters gain after it has retired.
 * Threads:   the control thread.
 */
#pragma once

#include "mesh/base/buf.h"

struct metrics_sum;
struct proxy;

struct predecessor_counts {
    struct metrics_sum *sent;
    int64_t due_ms;
};

/* Append the lines of metrics_growth.h if they are due, or if this is the last time. The first call
 * only sets the start. */
void predecessor_counts_write(struct predecessor_counts *c, struct proxy *p, bool is_last,
                              struct buf *out);
void predecessor_counts_done(struct predecessor_counts *c);
void predecessor_counts_read(struct proxy *p, struct str text);
