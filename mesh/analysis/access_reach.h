/* Whether two documents may decide on access to the same workloads.
 *
 * Policies are compared by their selectors, and routes and Gateways by their hosts. A Credential or
 * IdentityProvider concerns the documents that name it, and any other kind only its like.
 *
 * Ownership: a reach lives in the arena, and refers to the texts that it was read from.
 * Threads:   pure, any.
 */
#pragma once

#include "mesh/format/node.h"
#include "mesh/kinds/kinds.h"

struct access_reach {
    const struct kind *kind; /* NULL: the document is absent */
    struct str json, ns, name, site;
    const struct node *selector; /* of a policy; NULL: all workloads */
    const struct node *hosts;    /* of a route or Gateway; empty: all */
    bool guards;                 /* it is an ALLOW policy */
};

/* `json` is canonical, or empty for a document that is absent. */
struct access_reach access_reach_read(struct str kind, struct str json, struct arena *a);
bool access_reach_overlaps(const struct access_reach *a, const struct access_reach *b,
                           struct str root_namespace);
