/* What a derivation makes of each document, for its status and for the analysis.
 *
 * A function that takes a route judges that object against the derivation's Gateways, grants and
 * Namespaces. So the route may be a copy, or one that is not stored yet.
 */
#pragma once

#include "cmd/modules/gateway_api/derive/derive.h"
#include "cmd/modules/gateway_api/kinds/gateway_api.h"

/* How far a route gets at a parent. Of several listeners the best counts. */
enum parent_verdict {
    PARENT_NO_GATEWAY,
    PARENT_NO_LISTENER, /* of that name and port */
    PARENT_WRONG_KIND,
    PARENT_WRONG_NAMESPACE,
    PARENT_NO_COMMON_HOST,
    PARENT_ACCEPTED,
};

/* A host that a route has on a listener. */
struct attachment {
    const struct source *route;
    struct str host; /* "*": any */
    bool is_served;  /* here, and not by a more specific listener */
    const struct attachment *next;
};

struct listener_state {
    struct str problem;                   /* why it is not opened; empty: it is */
    const struct attachment *attachments; /* the youngest route first */
    size_t route_count;
    struct object_list gateways; /* derived from it */
};

/* A document that the derivation has read. */
struct source {
    const struct object *object;
    int64_t created_ms;
    struct listener_state *listeners; /* of a Gateway */
    /* Of a route */
    struct str problem;         /* why it cannot be translated; empty: it can */
    struct str full_host;       /* at which it is left out, because the rules would be too large */
    const struct source *rival; /* an older route that takes its connections, or NULL */
    /* A redirect to HTTPS from which it takes requests, without naming the listener; or NULL. */
    const struct source *bypassed;
    double excess;    /* what it repeats, see mesh/document/weight.h */
    bool is_left_out; /* everywhere, because the routes of the mesh repeat too much */
};

#define LEFT_OUT_REASON "its listeners, hostnames and matches multiply to more than agents can hold"

/* These return NULL if there is none. */
const struct source *derivation_source(const struct derivation *d, enum kind_id kind, struct str ns,
                                       struct str name);
/* The documents of the Gateway API, oldest first. */
const struct source *derivation_source_at(const struct derivation *d, size_t i);

/* The namespace of a reference, which is the document's if it names none. */
static inline struct str verdict_namespace(const struct object *from, struct str named)
{
    return named.n ? named : from->meta.ns;
}

enum parent_verdict verdict_of_parent(const struct derivation *d, const struct object *route,
                                      const struct gwapi_parent *p);
bool verdict_has_parent(const struct object *route, bool is_service);
bool verdict_takes_kind(const struct gwapi_listener *l, enum kind_id kind);
/* Return an entry of `allowedRoutes.kinds` that does not suit the protocol, or NULL. */
const struct gwapi_ref *verdict_unsuitable_kind(const struct gwapi_listener *l);

/* Visit the backends of all rules, including those of mirrors. */
typedef void backend_fn(void *arg, const struct gwapi_backend *b);
void verdict_each_backend(const struct object *route, backend_fn *visit, void *arg);
/* May the route send a Gateway's requests there? Inside the mesh it needs no ReferenceGrant. */
bool verdict_permits(const struct derivation *d, const struct object *route,
                     const struct gwapi_backend *b);
struct str verdict_backend_host(const struct derivation *d, const struct object *route,
                                const struct gwapi_backend *b, struct arena *a);
/* Of a ServiceEntry it is the first host, and empty if there is no such entry. */
struct str verdict_parent_host(const struct derivation *d, const struct object *route,
                               const struct gwapi_parent *service, struct arena *a);

/* The number of `tls.certificates` that are used. */
size_t verdict_certificate_count(const struct gwapi_listener *l);
/* Is it of the Gateway's namespace, or lent by a ReferenceGrant? */
bool verdict_permits_certificate(const struct derivation *d, const struct object *gateway,
                                 const struct gwapi_ref *certificate);
/* The Credential with the authorities of client certificates, or NULL. */
const struct gwapi_ref *verdict_authorities(const struct gwapi_gateway *g,
                                            const struct gwapi_listener *l);

/* One sentence that says why a route is not accepted. */
struct str verdict_text(enum parent_verdict v, const struct object *route,
                        const struct gwapi_parent *p, struct arena *a);
