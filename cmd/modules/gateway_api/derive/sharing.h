/* What the server asks in order to keep apart the teams that share a Gateway. */
#pragma once

#include "cmd/modules/gateway_api/derive/derive.h"
#include "mesh/analysis/request_sets.h"

/* Return a Gateway whose `allowedRoutes` select namespaces by this label, or NULL. */
const struct object *sharing_selector_of(const struct derivation *d, struct str label_key);

/* The namespaces that the selectors of a Gateway admit, sorted, among `others` and those that have
 * a Namespace or a route in `d`. Returns false if no listener of the Gateway has a selector. */
bool sharing_admitted(const struct derivation *d, const struct object *gateway,
                      const struct str *others, size_t other_count, struct arena *a,
                      struct str **out, size_t *count);

enum sharing_reason {
    SHARING_NO_HOSTS, /* the route must name its hosts, and does not */
    SHARING_HOST,     /* another namespace serves the host */
    SHARING_WILDCARD, /* no administrator has given this wildcard to the team */
    SHARING_REQUESTS, /* the team has only a part of the host */
};

/* Why an editor may not write a route. */
struct sharing_conflict {
    enum sharing_reason reason;
    size_t parent;               /* index in `parentRefs` */
    const struct object *holder; /* the route or Gateway of another namespace, or NULL */
    struct str host;             /* "*" for a TCP listener */
    /* Of SHARING_REQUESTS */
    enum request_verdict verdict;
    struct str path; /* in the editor's arena */
};

/* Check a route that an editor is about to write, against the stored documents. On a Gateway of
 * another namespace it must name its hosts, and gains no wildcard, and no request for a host that a
 * route of another namespace covers. The route's own age does not count, because an old route can
 * be edited. Returns true, and fills `out`, if there is a conflict. */
bool sharing_find_conflict(const struct derivation *stored, const struct object *route,
                           struct sharing_editor *editor, struct sharing_conflict *out);
/* For a host that the team cannot have got by itself, at the parent `out->parent`: does the route
 * take more than the team's stored routes? If none of them has the host, `reason` is the reason. */
bool sharing_exceeds_given(const struct derivation *stored, const struct object *route,
                           struct sharing_editor *editor, enum sharing_reason reason,
                           struct sharing_conflict *out);

/* Could a Gateway of another namespace show the editor's Credential for a host of another
 * namespace, if its certificate had these names? A missing ReferenceGrant does not count, since the
 * editor can add one. Returns that Gateway and sets `name`, or returns NULL. */
const struct object *sharing_find_borrower(const struct derivation *stored,
                                           const struct object_meta *credential,
                                           const struct str *names, size_t count,
                                           struct sharing_editor *editor, struct str *name);

/* Does a change admit a stored route to a host that a third namespace serves? Such a route may have
 * passed the check above while it had no effect, or before a listener narrowed its wildcard. */
bool sharing_find_intrusion(const struct derivation *before, const struct derivation *after,
                            const struct object *route, struct arena *a,
                            struct sharing_conflict *out);

/* Return a wildcard for all of whose paths the route applies at a Gateway of another namespace,
 * although its own namespace has no listener for it there. The text is empty if there is none. */
struct str sharing_find_whole_wildcard(const struct derivation *d, const struct object *route);
