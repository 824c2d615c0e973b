#include "test/sim/report.h"

#include <stdio.h>
#include <string.h>

#include "test/sim/system/system.h"

struct report *report;

const struct violation *report_find(const char *kind)
{
    for (size_t i = 0; i < report->finding_count; i++) {
        if (strcmp(report->findings[i].kind, kind) == 0)
            return &report->findings[i];
    }
    return NULL;
}

void report_finding(const char *kind, const char *format, ...)
{
    struct violation *v = &report->findings[report->finding_count];
    va_list ap;

    if (report_find(kind))
        return;
    assert(report->finding_count < REPORT_FINDINGS_MAX);
    report->finding_count++;
    v->steps_taken = report->steps_taken;
    (void)snprintf(v->kind, sizeof(v->kind), "%s", kind);
    va_start(ap, format);
    (void)vsnprintf(v->detail, sizeof(v->detail), format, ap);
    va_end(ap);
    report_typed("!! %s: %s", kind, v->detail);
}

void report_typed(const char *format, ...)
{
    const size_t used = strlen(report->transcript);
    char line[2048];
    va_list ap;

    va_start(ap, format);
    (void)vsnprintf(line, sizeof(line), format, ap);
    va_end(ap);
    system_trace("%s", line);
    (void)snprintf(report->transcript + used, sizeof(report->transcript) - used, "%s\n", line);
}
