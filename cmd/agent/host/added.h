/* Services that local programs register at the agent's socket instead of in services.d. Each
 * becomes a file of the same format in the agent's state folder, and stays until it is removed.
 *
 * A new one is tentative: its port stays as it was while a server is asked, and if that refuses it.
 * If no server answers, the port closes, because a policy may exist. A new service of services.d
 * becomes tentative when the server refuses it, unless the mesh would guard it (retained_ports.h).
 *
 * Errors:    the functions return an HTTP status. After a failure, `report` has every problem and
 *            nothing has changed.
 * Threads:   the control thread.
 */
#pragma once

#include "mesh/base/buf.h"

struct agent_state;
struct local_service;

/* Add or replace a service. `name` is as in service_name.h, and `keys` is a JSON object with keys
 * of services.d. */
unsigned added_put(struct agent_state *a, struct str name, struct str keys, struct buf *report);
unsigned added_remove(struct agent_state *a, struct str name, struct buf *report);
/* Was the service registered in this way? `state_dir` is the agent's. */
bool added_has(const char *state_dir, const struct local_service *s);

/* Set `is_tentative` in a->local, which has just been read. */
void added_mark_tentative(struct agent_state *a);
/* Set it for a service that the server refuses. Returns false if that cannot be stored. */
bool added_make_tentative(const struct agent_state *a, struct local_service *s);
/* Clear it where a server has accepted the service or asks to close it, or where none answers. */
void added_follow_server(struct agent_state *a);
