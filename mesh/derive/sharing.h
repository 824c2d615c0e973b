/* What the server asks in order to keep apart the teams that share a Gateway. */
#pragma once

#include "mesh/derive/derive.h"

/* Return a Gateway whose `allowedRoutes` select namespaces by this label, or NULL. */
const struct object *sharing_selector_of(const struct derivation *d, struct str label_key);

/* The namespaces that the selectors of a Gateway admit, sorted, among `others` and those that have
 * a Namespace or a route in `d`. Returns false if no listener of the Gateway has a selector. */
bool sharing_admitted(const struct derivation *d, const struct object *gateway,
                      const struct str *others, size_t other_count, struct arena *a,
                      struct str **out, size_t *count);

/* Why an editor may not write a route. */
struct sharing_conflict {
    size_t parent;               /* index in `parentRefs` */
    const struct object *holder; /* NULL: the route must name its hosts, and does not */
    struct str host;             /* that the holder serves; "*" for a TCP listener */
};

/* Check a route that an editor of `namespaces` (separated by commas) is about to write, against the
 * stored documents. On a Gateway of another namespace it must name its hosts, and must not gain a
 * host that a route of another namespace covers. The route's own age does not count, because an old
 * route can be edited. Returns true, and fills `out`, if there is a conflict. */
bool sharing_find_conflict(const struct derivation *stored, const struct object *route,
                           struct str namespaces, struct sharing_conflict *out);

/* Does a change admit a stored route to a host that a third namespace serves? Such a route may have
 * passed the check above while it had no effect, or before a listener narrowed its wildcard. */
bool sharing_find_intrusion(const struct derivation *before, const struct derivation *after,
                            const struct object *route, struct arena *a,
                            struct sharing_conflict *out);
