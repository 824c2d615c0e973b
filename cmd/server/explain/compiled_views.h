/* The compiled rules of hosts under one catalog. Each view is compiled once for all calls that are
 * judged by it.
 *
 * Ownership: a view lives until compiled_views_trim or compiled_views_done. `all` is borrowed.
 * Threads:   the server's loop.
 */
#pragma once

#include "cmd/server/publish/host_view.h"

struct derivation;

struct compiled_views {
    struct server_state *server;
    const struct catalog *all;
    const struct derivation *derivation; /* of the documents that `all` was built from */
    struct map by_key;                   /* "HOST SERVICE" -> struct host_view; it starts zeroed */
};

/* The view of a host that calls the service with this key, which may be empty. */
const struct host_view *compiled_views_get(struct compiled_views *c, const struct registry_host *h,
                                           struct str service, struct err *err);
/* Free the views if there are too many. Call it between two calls. */
void compiled_views_trim(struct compiled_views *c);
void compiled_views_done(struct compiled_views *c);
