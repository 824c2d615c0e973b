/* Compares the calls of a group of instances with a baseline, such as those of the other instances.
 *
 * Units:     the result is evidence that the group is worse: the negative logarithm of the chance
 *            that a group like the baseline would do as badly. It is 0 for a small difference,
 *            however many calls show it. The caller decides how long a difference must last.
 * Threads:   pure, any.
 * Source:    the chance is Chernoff's bound for the tail of a binomial distribution.
 */
#pragma once

#include "proxy/telemetry/calls/call_counts.h"

#define CALL_EVIDENCE_CLEAR    6.9 /* a chance of 1 in 1,000 */
#define CALL_EVIDENCE_DOUBTFUL 3.0 /* 1 in 20 */

#define CALL_BASELINE_MIN 10u /* fewer calls do not show the usual latency */
#define CALL_SLOW_FACTOR  5u  /* unequal machines differ by less */
#define CALL_SLOW_MS      25u /* no faster call counts as slow */

struct call_baseline {
    double share;   /* of errors */
    uint64_t calls; /* with few of them, the usual share may well be higher */
};

/* The share of errors must be at least twice the usual one, and at least `least`. */
double call_compare_errors(uint64_t errors, uint64_t calls, struct call_baseline usual,
                           double least);
/* The same, but the share must exceed the usual one by `margin`. */
double call_compare_errors_by(uint64_t errors, uint64_t calls, struct call_baseline usual,
                              double margin);
/* Most calls of the group must take over `factor` times as long as most of the baseline's. */
double call_compare_latency(const struct call_counts *group, const struct call_counts *baseline,
                            unsigned factor);
