/* The `status` of a Gateway or route of the Kubernetes Gateway API, computed when it is read. */
#pragma once

#include "mesh/derive/derive.h"

/* What the documents of a derivation do not tell. All functions are required. */
struct derive_facts {
    void *arg;
    /* Is the host registered, or defined by a Service or ServiceEntry? `ns` is the route's. */
    bool (*has_service)(void *arg, struct str fqdn, struct str ns);
    bool (*has_credential)(void *arg, struct str ns, struct str name);
    /* The addresses of the hosts that run a gateway of `ns` whose label
     * gateway.networking.k8s.io/gateway-name is `name`. Allocates in `a`, and returns the count. */
    size_t (*addresses)(void *arg, struct str ns, struct str name, struct arena *a,
                        struct str **out);
};

/* Return the value of `status` for the document of that kind, namespace and name: `conditions`,
 * `addresses` and `listeners` of a Gateway, or `parents` of a route. NULL for other documents. */
struct node *derive_status(const struct derivation *d, const struct object_meta *m,
                           const struct derive_facts *facts, struct arena *a);
