/* The page /drain/preview: what a drain would leave without an instance, and who would bypass it.
 *
 * Flow:      only a server knows all routes and callers, so each response waits briefly for one.
 *            Without its answer, the page has what the agent knows (last_instance.h).
 * Ownership: a question lives until its request is answered, or its client has left.
 * Threads:   the control thread.
 */
#pragma once

#include "mesh/base/str.h"

struct agent_parts;
struct serve_request;

/* An empty `service` is the whole host. See drains_announce() for `announces`. */
void drain_preview_reply(struct agent_parts *a, struct serve_request *r, struct str service,
                         bool announces);
