/* Checks whether published sites' backends outside the mesh accept connections.
 *
 * Flow:      a gateway tests each such address (mesh/os/half_open.h) when it is new, then once a
 *            minute, and more often while that fails. The result goes to the server
 *            (cmd/modules/sites/server/site_problems.h), and does not affect balancing.
 * Limits:    backends with a DNS name or a unix socket are not checked.
 * Threads:   the control thread.
 */
#pragma once

#include "cmd/agent/state/state.h"

struct site_backends;

/* `on_change` is called from the loop when a result has changed. */
struct site_backends *site_backends_new(struct agent_state *s, void (*on_change)(struct agent *a));
void site_backends_free(struct site_backends *all); /* NULL is fine */
/* Read the snapshot again in the next turn. NULL is fine. */
void site_backends_follow(struct site_backends *all);
/* Append the host name, and a space, of each backend that accepts connections (`is_open`) or that
 * does not. NULL is fine. */
void site_backends_list(const struct site_backends *all, bool is_open, struct buf *out);
