#include "proxy/telemetry/calls/call_comparison.h"

#include <math.h>

#define LEAST_SLOW 0.2 /* so that a single slow call raises no doubt */

/* The estimate is higher by its standard deviation, and a quarter if there are no calls. */
static double estimate(struct call_baseline b)
{
    const double errors = b.share * (double)b.calls;

    return (errors + sqrt(errors) + 1) / ((double)b.calls + 4);
}

/* The evidence that the chance of an error is above `p`; none if the share is below `least`. */
static double evidence_above(uint64_t errors, uint64_t calls, double p, double least)
{
    const double share = (double)errors / (double)MAX(calls, 1);

    if (share < least || share <= p || p >= 1)
        return 0;
    return (double)errors * log(share / p) +
           (errors < calls ? (double)(calls - errors) * log((1 - share) / (1 - p)) : 0);
}

double call_compare_errors(uint64_t errors, uint64_t calls, struct call_baseline usual,
                           double least)
{
    const double p = fmax(estimate(usual), least / 2);

    return evidence_above(errors, calls, p, 2 * p);
}

double call_compare_errors_by(uint64_t errors, uint64_t calls, struct call_baseline usual,
                              double margin)
{
    return evidence_above(errors, calls, fmax(estimate(usual), usual.share + margin / 2),
                          usual.share + margin);
}

/* The median alone would miss a slow group where about half of the baseline's pages are slow. */
double call_compare_latency(const struct call_counts *group, const struct call_counts *baseline,
                            unsigned factor)
{
    static const unsigned percents[] = {50, 75};
    const uint64_t calls = call_counts_timed(group), usual_calls = call_counts_timed(baseline);
    double evidence = 0;

    for (size_t i = 0; usual_calls >= CALL_BASELINE_MIN && i < COUNT(percents); i++) {
        const uint64_t times = (uint64_t)factor * call_counts_quantile(baseline, percents[i]);
        const uint32_t limit_ms = (uint32_t)MIN(MAX(times, CALL_SLOW_MS), UINT32_MAX);
        const uint64_t slow = call_counts_slower(group, limit_ms);
        const struct call_baseline usual = {
            (double)call_counts_slower(baseline, limit_ms) / (double)usual_calls, usual_calls};

        if (2 * slow > calls)
            evidence = fmax(evidence, call_compare_errors(slow, calls, usual, LEAST_SLOW));
    }
    return evidence;
}
