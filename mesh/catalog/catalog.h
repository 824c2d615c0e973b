/* The whole mesh as one catalog, from documents and registrations; and what one agent sees of it.
 * Used by the server.
 *
 * Flow:      publish.c builds after each change; session.c asks for views.
 * Merge:     a service exists by registration, by a Service document (endpoints: registered workloads by selector) or by a
 *            ServiceEntry (endpoints: its own, or WorkloadEntries and registered workloads by selector). One host name in one
 *            namespace is one service: documents add ports that registrations do not have (the first definition of a port
 *            number stays). Of several ServiceEntries of one host in one namespace the oldest describes it; a younger one
 *            adds its ports and endpoints if it agrees (service_entry.h), else it has no part in that host.
 * Ownership: everything is copied into the catalog's arena, except objects, which must outlive it.
 * Threads:   pure, any.
 */
#pragma once

#include "mesh/catalog/sync.h"
#include "mesh/format/findings.h"
#include "mesh/kinds/common.h"

/* One registered workload, as the registry knows it. */
struct registered {
    struct local_service service; /* ports, labels, account */
    struct str host_id, host;
    struct addr address; /* of the host, port 0 */
    uint32_t weight;
    struct str locality;
    bool is_last_resort; /* the host has no session, or stops */
    int64_t marked_until_ms; /* as in struct workload */
    uint64_t role_term;      /* see role_holder.h */
};

struct catalog_input {
    struct object *const *objects;
    size_t object_count;
    const struct registered *registered;
    size_t registered_count;
    /* Names that were registered, with their ports, whether or not a host offers them now: an
     * answer "no healthy upstream" is better than a name that comes and goes with its last
     * instance. */
    const struct local_service *known;
    size_t known_count;
    uint64_t revision;
    struct str epoch, trust_domain, domain, root_namespace;
    /* The stable virtual addresses of a service; family 0 where there is none. */
    void (*vip)(void *arg, struct str ns, struct str fqdn, struct addr *vip4, struct addr *vip6);
    void *vip_arg;
};

void catalog_build(const struct catalog_input *in, struct catalog *out);

/* A subscription with this prefix, followed by NAMESPACE/NAME, asks for a WorkloadGroup. */
#define GROUP_KEY_PREFIX "WorkloadGroup/"

/* Who looks: a host with its services and what it subscribed to. */
struct viewer {
    struct str ns; /* of unmapped callers */
    struct str network; /* of the host; empty: that of its services, if they say one, or of its address */
    struct addr address; /* of the host; family 0: unknown */
    const struct local_service *services;
    size_t service_count;
    const struct map *subscriptions; /* service keys -> non-NULL */
    bool wants_listings;   /* of all services that it sees (listing.h) */
    bool wants_selectors;  /* selectors.h */
};

/* Call `fn` for the services from the index `first` on, until it returns false. It gets what a
 * subscription would add for the host's callers, without Credentials, or NULL if they do not see the
 * service. */
struct view_cache;
typedef bool catalog_reserve_fn(void *arg, const struct service *s, const struct resources *set);
void catalog_view_reserve(const struct catalog *all, const struct viewer *v,
                          struct view_cache *cache, size_t first, catalog_reserve_fn *fn, void *arg);

/* All resources of that agent (sync.h). A subscription brings the service's endpoints, the
 * VirtualServices and DestinationRules that concern it, and the same for every destination these
 * name. Gateways bring their VirtualServices likewise. The Sidecar of the host's callers
 * (model_caller, scope.h) bounds which services and VirtualServices there are for them; what rules
 * and gateways send to, and the host's own services, come all the same. */
void catalog_view(const struct catalog *all, const struct viewer *v, struct resources *out);
/* The same for one of many agents, sharing with the others what is alike. `view` is empty, or is brought up to date.
 * `change` may be NULL (mesh/view/view_update.h). */
struct view;
struct view_change;
void catalog_share_view(const struct catalog *all, const struct viewer *v, struct view_cache *cache, struct view *view,
                        struct view_change *change);

/* What catalog_read makes of that, for an agent that has the whole mesh itself. `out` (after catalog_init) points into `all` and its
 * objects. */
void catalog_pick(const struct catalog *all, const struct viewer *v, struct catalog *out);

struct gateway_server;

/* Does this server of a Gateway lead other networks to the service, as AUTO_PASSTHROUGH does? */
bool catalog_passes(const struct object *gateway, const struct gateway_server *server, const struct service *s);

/* Is a policy in `ns` for this workload? One with targets: for those who offer such a service, by its name or because the
 * Service or ServiceEntry of `ns` takes them and the port; a gateway offers none, and is attached by its Gateway. Else by the selector, where no labels take all
 * of the namespace, and the root namespace reaches all namespaces. Source: Istio, traffic management reference.
 * PeerAuthentication differs. */
bool catalog_is_for(const struct catalog *c, struct str ns, const struct policy_target *t, const struct local_service *s);

/* The services by which a Service or ServiceEntry offers a workload: one that it selects, or that has the Service's name. */
struct offer {
    struct str *hosts;
    size_t host_count;
    uint16_t port; /* what clients address, to come to the port of the workload; 0: other ports only */
};

struct policy_target;
/* Return the target of a policy, or NULL for other kinds. */
const struct policy_target *catalog_policy_target(const struct object *o);
/* Return the workload selector of a Service or ServiceEntry, or NULL. */
const struct labels *catalog_service_selector(const struct object *o);
/* The i-th port of a Service or ServiceEntry; false: there is none. */
bool catalog_offered_port(const struct object *o, size_t i, struct service_port *out);

/* False: `o` is another kind, or does not take this workload. */
bool catalog_offers(const struct catalog *c, const struct object *o, const struct local_service *s, struct arena *a,
                    struct offer *out);

/* The document that a target names; NULL: there is none, as for a service that is registered alone. */
const struct object *catalog_target(const struct catalog *c, struct str ns, const struct target_ref *t);

/* The PeerAuthentication mode of a port of workloads with these labels: floor > port > workload > namespace
 * > root namespace > PERMISSIVE; UNSET inherits; oldest wins. Values as enum
 * mtls_mode of snapshot.h. */
struct mtls_choice {
    int mode;
    const struct object *by; /* NULL: no document says anything */
};
struct mtls_choice catalog_mtls_choice(struct object *const *objects, size_t count, struct str root_namespace, struct str ns,
                                       const struct labels *labels, uint16_t port);
/* The same for a service of a host. One that is on loopback is STRICT, unless a policy with a
 * selector says otherwise. */
struct mtls_choice catalog_service_mtls(struct object *const *objects, size_t count, struct str root_namespace,
                                        const struct local_service *s, uint16_t port);
/* Does only the agent's capture let other hosts reach the application? */
bool catalog_is_on_loopback(const struct local_service *s);
int catalog_mtls_mode(struct object *const *objects, size_t count, struct str root_namespace,
                      struct str ns, const struct labels *labels, uint16_t port);
