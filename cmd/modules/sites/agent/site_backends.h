/* Checks whether published sites' backends outside the mesh accept connections.
 *
 * Flow:      a gateway tests each such address (mesh/os/half_open.h) when it is new, then once a
 *            minute, and more often while that fails. The result goes to the server
 *            (cmd/modules/sites/server/site_problems.h), and does not affect balancing.
 * Limits:    backends with a DNS name or a unix socket are not checked.
 * Threads:   the control thread.
 */
#pragma once

#include "cmd/agent/local/parts.h"

struct site_backends;

struct site_backends *site_backends_new(const struct agent_parts *a);
void site_backends_free(struct site_backends *all);
/* Read the snapshot again in the next turn. */
void site_backends_follow(struct site_backends *all);
/* Tell the server which backends accept connections, and at which ports of services nothing
 * listens. */
void site_backends_write(const struct site_backends *all, struct json_writer *w);
