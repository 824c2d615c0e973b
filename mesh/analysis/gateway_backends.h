/* Whether callers outside the mesh reach a backend of a site, and so pass its restrictions.
 *
 * A backend is closed if each of its workloads is STRICT at the ports to which the site leads. One
 * that has no workload yet is judged by the labels that its first will have.
 *
 * Ownership: results last as long as the world.
 */
#pragma once

#include "mesh/schema/model.h"

struct world;

struct open_host {
    struct str name;
    const struct open_host *next;
};

/* Workloads that accept plaintext, and that one PeerAuthentication can select. */
struct open_backend {
    struct str ns, service;
    struct labels selector;
    const struct open_host *hosts; /* a host may be repeated */
    /* Of the first of them. The host is empty if there is none yet. */
    struct str host;
    uint16_t port;
    bool is_on_loopback;
    const struct object *allowed_by; /* a PeerAuthentication with a selector, or NULL */
    struct open_backend *next;
};

/* A destination of a site. */
struct backend_query {
    struct str host, ns; /* as in the VirtualService, and the namespace of that */
    uint32_t port;       /* of the service; 0: any */
    bool needs_policy;   /* a program on loopback is open too, since it may start otherwise */
};

/* Return the first of a list, or NULL. */
const struct open_backend *gateway_backends_find_open(struct world *w,
                                                      const struct backend_query *q);
/* The same for a backend at localhost. The agent of a gateway closes its port, unless a service of
 * that host has it. */
const struct open_backend *gateway_backends_find_local(struct world *w,
                                                       const struct backend_query *q,
                                                       const struct object *gateway);
/* Return the hosts of all its workloads, whether open or closed. A host may be repeated. */
const struct open_host *gateway_backends_list_hosts(struct world *w, const struct backend_query *q);
/* Do documents give the name to something that no agent stands before? */
bool gateway_backends_is_outside(struct world *w, const struct backend_query *q);
/* These two return parts of a message: where the backend is open, and how to close it. */
struct str gateway_backends_place(struct world *w, const struct open_backend *b);
struct str gateway_backends_remedy(struct world *w, const struct open_backend *b);
