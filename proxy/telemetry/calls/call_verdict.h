/* What stands out in the calls of this host alone, for `weft status` on a machine without a server:
 * services whose calls have failed, were rejected or have waited within the last minute. The server
 * judges by the same shares, and knows more (cmd/modules/traffic/server/detect/findings.h).
 *
 * Threads:   the control thread.
 * Limits:    CALL_VERDICTS_MAX services.
 */
#pragma once

#include "mesh/format/json_writer.h"

#define CALL_VERDICTS_MAX 20u

struct call_journal;
struct map;

/* Write the array "traffic", with an object for each such service. `expected` is an index of
 * mesh/catalog/expectations.h. */
void call_verdict_write(struct call_journal *j, const struct map *expected, int64_t now_ms,
                        struct json_writer *w);
