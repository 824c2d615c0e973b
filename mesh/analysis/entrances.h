/* Where gateways served a route before a change, and where they serve it afterwards.
 *
 * Ownership: results are in the scratch arena of the world, whose index has the state after.
 * Limits:    see world_may_search(). The result is incomplete if a search was omitted.
 */
#pragma once

#include "mesh/analysis/parts.h"

/* A host at a port of a Gateway, from which a route forwards. */
struct entrance {
    const struct object *gateway, *rules; /* Istio's kinds; they may be derived */
    struct str host;
    uint32_t port;
    const struct entrance *next;
};

struct moved_route {
    const struct object *route; /* a VirtualService, or a route of the Gateway API */
    const struct entrance *before, *after;
    struct moved_route *next;
};

/* List the routes that have entrances before and after, which may differ. A new route succeeds one
 * that had a host of it, and has none left. `before` is the derivation before the change. With
 * `wants_new`, the routes that had no entrance are listed too. */
const struct moved_route *entrances_list_moved(struct world *w, const struct derivation *before,
                                               bool wants_new);
/* List the routes that may have had this host, with their entrances before the change. */
const struct moved_route *entrances_list_former(struct world *w, const struct derivation *before,
                                                struct str host);
/* List the routes of these VirtualServices, with their entrances after the change. */
const struct moved_route *entrances_list(struct world *w, const struct object_list *rules);
