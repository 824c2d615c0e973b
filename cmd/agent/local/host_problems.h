/* Collect the problems of all parts (mesh/os/problems.h), for the status page and for the server.
 *
 * Threads: the control thread.
 */
#pragma once

#include "cmd/agent/local/parts.h"
#include "mesh/format/json_writer.h"

struct findings;

/* Keep the warnings of the configuration that has just come into force. */
void host_problems_set_warnings(struct agent_parts *a, const struct findings *f);
void host_problems(const struct agent_parts *a, struct problems *p);
/* Write the members "problems", "problemCodes", "notes" and "noteCodes" into an open object. */
void problems_write(const struct agent_parts *a, struct json_writer *w);
