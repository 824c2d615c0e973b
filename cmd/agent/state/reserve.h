/* The reserve: the rules and endpoints of every service that this host sees, kept on disk, so that
 * a service can be called for the first time while no server answers.
 *
 * Flow:      the server sends a new reserve some time after each change. If a subscription cannot
 *            be sent, or is not answered within RESERVE_WAIT_MS, the resources of that service are
 *            borrowed from the reserve, and the agent compiles them with those that it holds.
 *            Further services are borrowed at once, until a server's commit ends the fallback.
 * Storage:   reserve.txt has the epoch in its first line, and then a line for each service: its
 *            key, a blank, and its resources as a JSON object. Only borrowed lines stay in memory,
 *            and a reserve that waits to be saved because changes are frequent.
 * Errors:    without a usable line, calls to the service wait for a server.
 * Ownership: the agent owns it. Every function accepts NULL, for a standalone agent.
 * Threads:   the control thread.
 */
#pragma once

#include "cmd/agent/state/state.h"

#define RESERVE_WAIT_MS 2000

struct json_writer;

struct reserve *reserve_new(struct agent_state *a);
void reserve_free(struct reserve *r); /* saves a reserve that has just arrived */

/* Ask a server that has sent its welcome for the reserve, and take the messages that carry it. */
void reserve_request(struct reserve *r);
void reserve_handle(struct reserve *r, const struct node *msg);

/* A service is needed whose rules the agent may lack. */
void reserve_need(struct reserve *r, struct str key);
/* The session has ended, or could not be made. */
void reserve_stop_waiting(struct reserve *r);
/* Add the borrowed resources that `held` lacks. Returns false, and leaves `out` alone, if there are
 * none. Otherwise `out` is a copy of `held` with them, which the caller releases. */
bool reserve_complete(const struct reserve *r, const struct resources *held, struct resources *out);
/* The agent has compiled a configuration without the borrowed resources. */
void reserve_end_fallback(struct reserve *r);
/* Write the keys of the services whose rules are borrowed. */
void reserve_json(const struct reserve *r, struct json_writer *w, const char *name);
/* Add to `to` what it lacks of the resources of the services in the set `keys`. */
void reserve_add(const struct reserve *r, const struct map *keys, struct resources *to);
