/* What a workload does not get because its labels were not granted (mesh/catalog/entitlement.h). */
#pragma once

#include "mesh/catalog/catalog.h"
#include "mesh/view/view_cache.h"

struct withheld {
    const struct object *document; /* the first that selects the workload in vain; NULL: none */
    struct labels labels;          /* the grants that all such documents need */
};

/* With `only_own`, documents of other namespaces are left out: a team's own gateway is not meant to
 * get what they give. */
struct withheld withheld_from(const struct catalog *all, const struct view_cache *cache,
                              const struct local_service *s, bool only_own, struct arena *a);

/* What documents give by one label, whichever other labels they also require. */
struct label_use {
    const struct object *document; /* the first; NULL: none */
    bool is_for_services;          /* and not only for gateways */
    bool is_mesh_wide;             /* one of them also selects in other namespaces */
};

/* Only the namespace and the role of `s` count. */
struct label_use withheld_label_use(const struct catalog *all, const struct view_cache *cache,
                                    const struct local_service *s, const struct label *l,
                                    struct arena *a);
