/* Ports that the agent cannot listen on, usually because another program holds them. They are
 * logged, shown on the status page, and reported to the server.
 *
 * Ownership: the agent owns it.
 * Threads:   the control thread.
 */
#pragma once

#include "mesh/base/addr.h"
#include "mesh/base/buf.h"
#include "mesh/base/err.h"
#include "mesh/format/json_writer.h"

struct agent_state;
struct problems;
struct ports;

struct ports *ports_new(struct agent_state *a);
void ports_free(struct ports *p);
/* The callback for struct proxy_options; `arg` is the struct ports. */
void ports_blocked(void *arg, const struct addr *at, const struct err *why);
void ports_json(const struct ports *p, struct json_writer *w, const char *name);
void ports_problems(const struct ports *p, struct problems *out);
/* Writes the member "takenPorts" of the report to the server, if there are any. */
void ports_write_taken(const struct ports *p, struct json_writer *w);
