/* The `status` of a document of the Kubernetes Gateway API, computed when it is read. */
#pragma once

#include "cmd/modules/gateway_api/derive/derive.h"
#include "mesh/catalog/listening_port.h"

struct credential;

/* What the documents of a derivation do not tell. All functions are required. */
struct derive_facts {
    void *arg;
    /* Is the host registered, or defined by a Service or ServiceEntry, with this port unless that
     * is 0? `ns` is the route's. */
    bool (*has_service)(void *arg, struct str fqdn, struct str ns, uint32_t port);
    const struct credential *(*credential)(void *arg, struct str ns, struct str name); /* or NULL */
    /* The addresses of the connected hosts that a Gateway of Istio selects. Returns the count. */
    size_t (*addresses)(void *arg, const struct object *gateway, struct str **out);
    struct listening (*listening)(void *arg, const struct listening_port *port);
    struct str (*certificate_hosts)(struct str pem, struct arena *a); /* with commas */
    /* Does the service require the mesh's mutual TLS at the port of this name, or else at all? */
    bool (*is_strict)(void *arg, struct str fqdn, struct str port_name);
};

/* Return the value of `status` for the document of that kind, namespace and name: `conditions`,
 * `addresses` and `listeners` of a Gateway, `parents` of a route, `ancestors` of a policy, or
 * `conditions` of a class. NULL for other documents. */
struct node *derive_status(const struct derivation *d, const struct object_meta *m,
                           const struct derive_facts *facts, struct arena *a);

enum derive_grade {
    DERIVE_WELL,
    DERIVE_INCOMPLETE, /* it waits for a host or a document, which may arrive in any order */
    DERIVE_FAILING,
    DERIVE_GRADES,
};

struct derive_fault {
    enum derive_grade grade;
    struct str message;
};

/* Return the worst among the conditions of that status. */
struct derive_fault derive_status_fault(const struct derivation *d, const struct object_meta *m,
                                        const struct derive_facts *facts, struct arena *a);
