/* What the files of the derivation share. */
#pragma once

#include "cmd/modules/gateway_api/derive/verdicts.h"
#include "mesh/base/hash.h"
#include "mesh/base/multimap.h"

#define NAME_KEY_BYTES 512u /* more than a kind, a namespace and a name */

struct backend_tls_flaw;
struct credential;
struct http_rule;

/* A route or document that was decoded, and is shared between derivations. */
struct decoded {
    unsigned refs;
    struct arena arena;
    struct object *object; /* NULL if it was refused */
    struct str problem;    /* the first error */

    /* Of a route, whose object is a VirtualService with its rules alone */
    struct rule_rank *ranks; /* of each HTTP rule */
    size_t bytes;            /* of the rules as JSON */
    uint8_t digest[HASH_BYTES];

    /* Of a host's VirtualService, whose rules point into those of its routes */
    struct decoded **routes;
    size_t route_count;
    struct rule_origin *origins[DERIVED_LISTS];
    size_t origin_counts[DERIVED_LISTS];
};

/* A regular expression would never be reached behind the prefix "/". */
enum path_class { PATH_IS_EXACT, PATH_IS_PREFIX, PATH_IS_REGEX, PATH_IS_ANY };

struct rule_rank {
    enum path_class path;
    size_t path_bytes;
    size_t rule; /* index in the route's `rules` */
};

struct rule_origin {
    size_t member, rule;
};

/* A route at one host. */
struct member {
    struct source *route;
    struct decoded *rules;
    uint32_t port;       /* of a Service; 0: all */
    bool names_listener; /* by sectionName or port */
    bool needs_https;    /* it leaves plaintext requests to the redirect of the Gateway's owner */
    /* Of a wider host's route: the only rule that counts here, after all others. Else NULL. */
    const struct http_rule *fallback;
    struct member *next;
};

/* A host of a listener, or a Service as seen from one namespace. */
struct host {
    struct str name, ns;          /* `ns` is that of the derived documents */
    const struct source *gateway; /* NULL: in the mesh */
    size_t listener;
    const struct source *policy; /* in place of the rest: the origin of documents for a backend */
    struct str export_to;        /* in the mesh: the callers' namespaces, with blanks; empty: all */
    struct member *first, *last; /* oldest first */
    size_t member_count, bytes;
    struct member redirect; /* of the Gateway's namespace, if `fallback` is set: to HTTPS */
};

struct backend_target {
    const struct source *policy;
    const struct gwapi_parent *ref;
    const struct object *entry; /* the ServiceEntry that it names, or NULL */
};

struct output {
    const struct decoded *document;
    const struct host *host;
};

struct derivation_state {
    struct source **sources; /* the kinds of the API oldest first, then the Namespaces */
    size_t source_count, translated_count;
    struct map by_name;
    struct multimap grants; /* by namespace */
    struct map references;  /* see references.c */
    /* struct backend_target, oldest first: by a Service's host or an entry's label, and by that
     * with the port's name */
    struct multimap targets;
    struct multimap targeted_entries; /* by host: one struct backend_target of each entry */
    struct multimap ancestors;        /* by label: see backend_tls_gateways() */
    /* A key has all that its struct decoded depends on. Each entry holds a reference. */
    struct map decoded;
    struct output *outputs; /* in the order of the derivation's `documents` */
    size_t output_count, output_cap;
};

/* One run of derive(). */
struct deriving {
    struct derivation *d;
    const struct derivation *previous; /* may be NULL */
    struct map hosts;                  /* struct host, by listener or Service, and name */
    struct buf key;                    /* under construction */
};

/* ---- derive.c ---- */

struct str name_key(enum kind_id kind, struct str ns, struct str name, char room[NAME_KEY_BYTES]);

/* ---- decoded.c ---- */

/* The name of a derived document, from the texts that tell it apart. */
struct str decoded_name(const struct str *parts, size_t count, struct arena *a);
void key_begin(struct deriving *x, const char *what);
void key_text(struct deriving *x, struct str text);
void key_number(struct deriving *x, int64_t number);
/* Return what this or the previous derivation has for the key, or NULL. */
struct decoded *decoded_find(struct deriving *x);
/* Decode a document, and keep it under the key, which must be new. */
struct decoded *decoded_add(struct deriving *x, struct node *root, int64_t created_ms,
                            struct arena *scratch);
void decoded_unref(struct decoded *c);

/* ---- verdicts.c ---- */

struct str listener_host(const struct gwapi_listener *l); /* "*": any */
bool listener_admits(const struct derivation *d, const struct object *gateway,
                     const struct gwapi_listener *l, struct str ns);
enum parent_verdict listener_verdict(const struct derivation *d, const struct object *gateway,
                                     const struct gwapi_listener *l, const struct object *route,
                                     const struct gwapi_parent *p);
/* Iterate over the hosts that a route has in common with a listener. `*i` starts at 0. */
bool listener_next_host(const struct gwapi_listener *l, const struct object *route, size_t *i,
                        struct str *host);
const struct source *parent_gateway(const struct derivation *d, const struct object *route,
                                    const struct gwapi_parent *p); /* or NULL */

/* Return NULL past the end, and if `gateway` is NULL. */
static inline const struct gwapi_listener *listener_at(const struct source *gateway, size_t i)
{
    const struct gwapi_gateway *g = gateway ? gateway->object->spec : NULL;

    return g && i < g->listeners_count ? &g->listeners[i] : NULL;
}

static inline bool route_is_http(const struct object *route)
{
    return route->meta.kind->id == KIND_HTTP_ROUTE || route->meta.kind->id == KIND_GRPC_ROUTE;
}

/* ---- backend_verdicts.c ---- */

/* Return the authorities that a policy names, or the certificate that a Gateway names. If there is
 * none to use, return NULL and set `flaw`. */
const struct credential *backend_tls_resolve(const struct derivation *d, const struct object *from,
                                             const struct gwapi_ref *r, struct arena *a,
                                             struct backend_tls_flaw *flaw);
size_t backend_tls_bytes(const struct credential *k);

/* ---- the steps, in their order ---- */

/* references.c: note what the documents name, and look for it with `find_stored`, if given. */
void references_collect(struct derivation *d, derive_find_fn *find_stored, const void *arg);
/* Take the named ones among these documents, of which the last `deletion_count` are deleted. */
void references_offer(struct derivation *d, struct object *const *objects, size_t count,
                      size_t deletion_count);
bool references_reads(const struct derivation *d, const struct object_meta *m);
/* backend_verdicts.c: list the targets of the policies. */
void backend_tls_index(struct derivation *d);
/* backend_tls.c: add the weight of these documents to the oldest route that needs them. */
void backend_tls_weigh(struct derivation *d);
/* repetition.c: weigh the routes, and mark those that are left out. */
void repetition_count(struct derivation *d);
/* hosts.c: open the listeners, and collect the routes of each host. */
void hosts_collect(struct deriving *x);
void hosts_add_output(struct deriving *x, const struct decoded *document, const struct host *h);
/* backend_tls.c: derive the documents of BackendTLSPolicies. */
void backend_tls_collect(struct deriving *x);
/* translate.c: the rules of one route, for Gateways or for the mesh. */
struct decoded *translate_route(struct deriving *x, const struct object *route, bool in_mesh);

/* How a match of an HTTPRoute or GRPCRoute restricts the path, and its rank without the rule. */
struct gwapi_path_match translate_path(struct arena *a, const struct gwapi_match *m);
struct rule_rank translate_rank(struct gwapi_path_match path);
#define GRPC_CONTENT_TYPE "application/grpc" /* those of gRPC-Web begin with it too */
/* Does the match take only that type? One of a GRPCRoute does, unless it names the type itself. */
bool translate_implies_grpc(const struct object *route, const struct gwapi_match *m);

struct translating {
    const struct derivation *d;
    const struct object *route;
    bool in_mesh;
    struct arena *a;
};

/* actions.c: add what a rule does with a request. `is_exact` tells how its path is matched. */
void actions_add_http(const struct translating *t, const struct gwapi_rule *r, bool is_exact,
                      struct node *to);
void actions_add_tcp(const struct translating *t, const struct gwapi_rule *r, struct node *to);
/* Put `escape` before each character of `special`. */
struct str actions_escape(struct arena *a, struct str text, const char *special, char escape);
/* Without the slashes at its end. */
struct str actions_stem(struct str path);
/* output.c: does the rule redirect to HTTPS, with the same host and path? */
bool output_is_https_redirect(const struct host *h, const struct http_rule *rule);
/* The Gateway and the VirtualService of a host. */
struct decoded *output_gateway(struct deriving *x, const struct host *h);
struct decoded *output_virtual_service(struct deriving *x, const struct host *h);
