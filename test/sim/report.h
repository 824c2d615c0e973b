/* The result of one run. It is in memory that the run shares with its parent, so that it survives
 * a crash. */
#pragma once

#include "mesh/base/base.h"

#define REPORT_FINDINGS_MAX 32

struct violation {
    char kind[64];
    char detail[1024];
    uint64_t steps_taken; /* until then */
};

struct report {
    uint64_t digest;
    int64_t simulated_ms, skipped_ms;
    uint64_t steps_taken; /* a set, by index */
    unsigned judged_calls;
    struct violation findings[REPORT_FINDINGS_MAX]; /* the first of each kind */
    size_t finding_count;
    char transcript[32768]; /* what the administrator has typed; it is cut if it is longer */
};

extern struct report *report;

void report_finding(const char *kind, const char *format, ...) PRINTF_LIKE(2, 3);
void report_typed(const char *format, ...) PRINTF_LIKE(1, 2);
const struct violation *report_find(const char *kind);
