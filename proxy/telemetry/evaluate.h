/* Evaluate CEL expressions over a request or connection, for Telemetry's log filters and metric
 * labels.
 *
 * Errors:    as in CEL, an absent or ill-typed operand leaves the whole expression without a value,
 *            unless
 *
 * or && decides without it. No value counts as false, or as an empty string.
 *
 * Ownership: results point into the stream_info or into the caller's scratch.
 * Threads:   the worker's.
 */
#pragma once

#include "mesh/expr/cel.h"
#include "proxy/telemetry/attributes.h"

bool expression_is_true(const struct expression *e, const struct stream_info *s);
struct str expression_text(const struct expression *e, const struct stream_info *s,
                           char scratch[ATTRIBUTE_TEXT_MAX]);

/* Return the Telemetry rules of the stream's workload, or NULL for the defaults. */
const struct telemetry_rules *telemetry_of(const struct stream_info *s);
/* Return the interval at which an open stream is reported. */
int64_t telemetry_report_ms(const struct stream_info *s);
/* A variable of the workload's ProxyConfigs, or else of this process. `name` ends with a NUL. */
struct str telemetry_environment(const struct stream_info *s, struct str name);
