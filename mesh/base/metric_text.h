/* The lines that begin a family of metrics in the text format of Prometheus.
 *
 * make reference finds a metric by its name, type and help text, as literals in this order.
 */
#pragma once

#include "mesh/base/buf.h"

/* Write the HELP and TYPE lines. Returns `name`. */
const char *metric_head(struct buf *out, const char *name, const char *type, const char *help);
/* The same for slices. An empty type or help text gets no line. */
void metric_head_str(struct buf *out, struct str name, struct str type, struct str help);
