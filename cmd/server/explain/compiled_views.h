/* The compiled rules of hosts under one catalog. Each view is compiled once for all calls that are
 * judged by it.
 *
 * Flow:      a host has one view for its own services and for resolving names. Its calls need a
 *            view with the rules of the called service, and those that were announced share one.
 * Ownership: a view lives until compiled_views_trim or compiled_views_done. `all` is borrowed.
 * Threads:   the server's loop.
 */
#pragma once

#include "cmd/server/publish/host_view.h"

struct compiled_view;
struct derivation;

struct compiled_views {
    struct server_state *server;
    const struct catalog *all;
    const struct derivation *derivation; /* of the documents that `all` was built from */
    /* private; they start zeroed */
    struct map by_key;            /* "HOST SERVICE" -> a view */
    struct map expected;          /* the set of the announced keys */
    struct compiled_view *shared; /* the view that calls them; NULL until it is needed */
};

/* The view of a host that calls the service with this key, which may be empty. */
const struct host_view *compiled_views_get(struct compiled_views *c, const struct registry_host *h,
                                           struct str service, struct err *err);
/* Return the key of the service that the callers of a view reach by this name, or an empty text. */
struct str compiled_views_resolve(const struct host_view *v, struct str name);
/* Announce a call of the service with this key. All announced calls are of one host, and come
 * before its views are asked for. */
void compiled_views_expect(struct compiled_views *c, struct str service);
void compiled_views_forget_calls(struct compiled_views *c); /* before those of the next host */
/* Free the views if there are too many, except those of this host. Call it between two calls. */
void compiled_views_trim(struct compiled_views *c, const struct registry_host *kept);
void compiled_views_done(struct compiled_views *c);
