/* The processes that an agent keeps running, each with its release and the reason, for `weft
 * status`.
 *
 * Threads:   the control thread.
 */
#pragma once

#include "cmd/agent/local/parts.h"

void processes_json(const struct agent_parts *a, struct json_writer *w, const char *name);
/* Add a note for each earlier agent, so that the servers learn of it too. */
void processes_problems(const struct agent_parts *a, struct problems *p);
