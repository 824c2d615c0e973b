/* What hosts have registered, as the analysis of documents asks for it.
 *
 * Threads:   the server's loop.
 */
#pragma once

#include "cmd/server/state/state.h"
#include "mesh/analysis/validate_set.h"

struct validate_scope registered_scope(struct server_state *s);
/* Does the Gateway select a gateway of this host? */
bool registered_host_serves(const struct server_state *s, struct str host_id,
                            const struct object *gateway);
