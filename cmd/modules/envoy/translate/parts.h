/* Private to the translator; the public interface is cmd/modules/envoy/translate/config.h. */
#pragma once

#include "cmd/modules/envoy/translate/config.h"
#include "cmd/modules/xds/msg.h"
#include "mesh/compile/inputs.h"
#include "mesh/snapshot/snapshot.h"

#define ENVOY_JWT_FILTER     "envoy.filters.http.jwt_authn"
#define ENVOY_HTTP_RBAC      "envoy.filters.http.rbac"
#define ENVOY_TCP_RBAC       "envoy.filters.network.rbac"
#define ENVOY_JWT_PAYLOAD    "payload" /* in its dynamic metadata */
#define ENVOY_TLS_SOCKET     "envoy.transport_sockets.tls"
#define ENVOY_MANAGER_FILTER "envoy.filters.network.http_connection_manager"
#define ENVOY_LUA_METADATA   "envoy.filters.http.lua" /* what scripts can read of a route */
#define ENVOY_SOCKET_KEY                                                                           \
    "socket" /* in metadata of an endpoint: ENVOY_PLAINTEXT, or a server name other than its       \
                cluster's */
#define ENVOY_PLAINTEXT          "plaintext"
#define ENVOY_WAITS_FOR_DNS      "wait_for_warm_on_init" /* of each cluster that resolves names */
#define ENVOY_SYSTEM_AUTHORITIES "/etc/ssl/certs/ca-certificates.crt"

/* Our namespace of metadata, and its keys. screen.c also sets ":authority", ":method" and ":path"
 * to lists of other spellings, and a limit's path prefix to "yes" if the request has it. */
#define ENVOY_METADATA      "weft"
#define ENVOY_RULE          "rule"       /* of a route, in ENVOY_LUA_METADATA: its rule */
#define ENVOY_PEER          "peer"       /* the URI in the client's certificate */
#define ENVOY_UNBELIEVED    "unbelieved" /* set if the caller of a service may not name a client */
#define ENVOY_CLIENT        "client"     /* of a service, behind a listed proxy: family and bits */
#define ENVOY_NETWORK       "network"    /* the IPv4 address of the client, or its /64 */
#define ENVOY_FIELD         "field "     /* before a header's name: the list of its values */
#define ENVOY_JOINED        "joined "    /* the same: their text with commas, if it is repeated */
#define ENVOY_PATH_RESOLVED "resolved"   /* these three are set along with ":path" */
#define ENVOY_PATH_MOVED    "moved"      /* resolved only if it has ".." */
#define ENVOY_PATH_BARE     "bare"       /* before 1, 2 or 3: without parameters */

enum record_section {
    RECORD_CHAINS,
    RECORD_GRANTS,
    RECORD_LIMITS,
    RECORD_EXTENSIONS,
    RECORD_SECTIONS
};

/* Of drain.c. The maps lead from names and digests to members of the two records. */
struct drains {
    struct msg record;
    struct map former[RECORD_SECTIONS], present[RECORD_SECTIONS];
    struct map extended; /* the names of the listeners that former_chains.c has seen -> non-NULL */
    struct map revoked;  /* the digests of identities that were revoked since -> non-NULL */
};

struct translator {
    const struct envoy_input *in;
    struct resources resources;    /* the host's view */
    const struct catalog *catalog; /* the same, decoded */
    const struct snapshot *rules;
    const struct listener *listener; /* the one that is being translated */
    /* Of its connection manager, by name: the keys of envoy_reading, what the route table has for
     * the filters, and those of them that may refuse a request. */
    struct msg readings, table_filters, refusing;
    bool has_refused_table;
    unsigned edits;     /* of its routes: see envoy_find_edits */
    bool prefers_http1; /* the route that is being translated is a gateway's, and not for gRPC */
    struct arena arena;
    struct map made[XDS_TYPES]; /* name -> struct node *, of those that are not encoded yet */
    /* bytes of a placeholder address -> struct workload *, whose name Envoy resolves */
    struct map host_names;
    /* by name, of those that originate TLS: a route for all hosts passes any Host header to them */
    struct map open_clusters;
    struct map assigned; /* name of a cluster of type EDS -> its struct cluster * in `rules` */
    struct drains drains;
    struct envoy_config *whole;
    struct envoy_piece *piece; /* the one that is being made, or NULL */
    struct envoy_config *out;  /* that of `piece`, or else `whole` */
    struct inputs inputs;      /* of the next piece */
    uint64_t services;         /* a digest of those in `catalog` */
    bool has_previous_record;  /* `in` has a previous configuration, and the record of that */
    bool is_incomplete;        /* a subscription was added, so all is done again */
    struct err err;            /* the first failure */
};

/* ---- config.c ---- */

void envoy_need(struct translator *t, struct str service_key); /* empty is fine */

/* ---- output.c ---- */

/* Begin a resource. Returns false if it exists already. */
bool envoy_resource(struct translator *t, enum xds_type type, struct str name, struct msg *out);

void envoy_problem(struct translator *t, const char *fmt, ...) PRINTF_LIKE(2, 3);
void envoy_note(struct translator *t, struct str text); /* a difference that needs no operator */

/* Returns a new reference, which is empty after a failure. */
struct buf *envoy_encode(struct translator *t, const struct node *message, enum msg_type type);
void envoy_encode_made(struct translator *t); /* moves them to `out` */
/* Add what `from` has for Envoy and for the operator, except its endpoints. Of two resources with
 * one name the first stays, unless it is an idle filter. */
void envoy_merge_rules(struct envoy_config *to, const struct envoy_config *from);
void envoy_check_sizes(struct translator *t);

/* ---- reuse.c ---- */

/* Take all but the changed endpoints from the previous configuration, if its inputs were the same.
 */
bool envoy_reuse_rules(struct translator *t);
/* Find the inputs that all pieces have, once the rules are compiled. */
void envoy_find_common_inputs(struct translator *t);

/* ---- common.c: small messages, each written into `m` ---- */

void envoy_config_source(struct msg m, const struct envoy_source *s, enum xds_type type,
                         struct str name);
void envoy_address(struct msg m, const struct addr *at, struct str socket);
void envoy_host_address(struct msg m, struct str host, uint16_t port);
void envoy_string_match(struct msg m, const struct match_string *s);
void envoy_pattern(struct msg m, const struct pattern *p, bool ignores_case); /* of texts */
/* A MetadataMatcher of a claim that is, or has, a text that `string_match` matches; members of
 * members follow "][". */
void envoy_claim(struct msg m, struct str claim, struct msg string_match);
/* An HttpStatus. One that Envoy does not define is a problem of `subject`, and becomes `otherwise`.
 */
void envoy_status(struct translator *t, struct msg m, unsigned status, unsigned otherwise,
                  struct str subject);
/* Returns `value`, or else `max` with a problem that names the field. */
uint64_t envoy_at_most(struct translator *t, uint64_t value, uint64_t max, struct str subject,
                       const char *field);
/* A HeaderMatcher for responses to requests that were not delivered. */
void envoy_match_unsent(struct msg m);
void envoy_fraction(struct msg m, uint32_t ppm);
void envoy_grpc_service(struct msg m, struct str cluster, struct str authority, int64_t timeout_ms);
void envoy_http_uri(struct msg m, struct str uri, struct str cluster, int64_t timeout_ms);
struct msg envoy_http_options(struct msg cluster);
/* Appends the regular expression of a text, in which each '*' stands for `star` unless that is
 * NULL. */
void envoy_regex(struct buf *out, struct str text, const char *star);

/* ---- format.c: command operators, as Envoy 1.36 spells them ---- */

void envoy_header_value(struct translator *t, struct msg m, struct str name,
                        const struct header_format *value);
/* Fill a SubstitutionFormatString. */
void envoy_log_format(struct translator *t, struct msg m, const struct access_log_format *f);
/* Does Envoy have all attributes of this expression? If not, that is a problem. */
bool envoy_has_attributes(struct translator *t, const struct expression *e, struct str text);

/* ---- filters.c ---- */

struct discovered_filter {
    struct str name; /* chains that use one name must have the same configuration, or none */
    enum msg_type type;
    bool is_tcp;
    struct msg config; /* an Any of the type; no node: this chain does not use the filter */
    struct msg idle;   /* an RBAC filter, for while no chain does; no node: one without rules */
};

/* Add an HTTP filter. Returns its configuration for requests without a route. */
struct msg envoy_table_filter(struct msg manager, struct str name, enum msg_type type, bool is_on);
/* Turn it on. Returns its configuration in the route table. */
struct msg envoy_table_entry(struct translator *t, struct str name, enum msg_type type);
/* m: filter chain, or manager */
void envoy_discovered_filter(struct translator *t, struct msg m, const struct discovered_filter *f);

/* ---- edits.c ---- */

enum { ENVOY_EDITS_SERVER = 1, ENVOY_EDITS_FORWARDED = 2, ENVOY_EDITS_LOCATION = 4 };

/* Return which of these the routes of a listener need. */
unsigned envoy_find_edits(struct arena *a, const struct listener *l);
/* Does the script write the scheme and the port of this redirect? */
bool envoy_edits_location(const struct listener *l, const struct route *r);
/* Add to a Route, or to the ClusterWeight of `to`, before the edits of the rule. */
void envoy_own_headers(struct translator *t, struct msg m, const struct route *r,
                       const struct weighted_cluster *to);
void envoy_edits_code(const struct translator *t, struct buf *code); /* Lua, for screen.c */

/* ---- drain.c ---- */

void envoy_drains_begin(struct translator *t);
/* Call it for each chain that serves, once it has its transport socket. For HTTP, `tcp` is NULL. */
void envoy_mark_chain(struct translator *t, struct msg chain, const struct listener *l,
                      const struct tcp_route *tcp);
/* Add a member to the record unless it has one of that name, and return the one that it has. */
struct node *envoy_record(struct translator *t, enum record_section section, struct str name,
                          struct node *member);
void envoy_drains_end(struct translator *t);

/* ---- former_chains.c ---- */

/* The HTTP filters of a listener's extensions, in groups. */
struct envoy_extensions {
    struct str version;
    const struct node *next;
};

/* Each group has the `phases` of envoy_extensions. */
struct envoy_extensions envoy_make_extensions(struct translator *t, const unsigned *phases,
                                              size_t count);
void envoy_add_next_extensions(struct msg manager, struct envoy_extensions *e);

/* ---- limiter.c ---- */

struct envoy_limiter {
    struct str cluster;
    struct str header; /* that carries the key */
};

struct envoy_limiter envoy_limiter(struct translator *t, const struct limit *limit);

/* ---- grants.c ---- */

struct node *envoy_granted_callers(struct translator *t, const struct listener *l, bool is_tcp,
                                   bool ends_tls);
struct node *envoy_granted_routes(struct translator *t, const struct listener *l,
                                  const struct tcp_route *tcp);
/* `routes_before` may be NULL. */
bool envoy_loses_callers(const struct node *before, const struct node *after,
                         const struct node *routes_before);
bool envoy_loses_routes(const struct catalog *mesh, const struct node *before,
                        const struct node *after);
struct str envoy_digest(struct arena *a, struct str text);
struct str envoy_digest_of_tree(struct arena *a, const struct node *n);

/* ---- the others ---- */

void envoy_listeners(struct translator *t);
/* It tells apart the routes that have a chain, and does not depend on their destinations. */
struct str envoy_tcp_route_name(struct arena *a, const struct listener *l,
                                const struct tcp_route *r);
/* `is_mutual`: callers of this chain have the mesh's mutual TLS. */
void envoy_http(struct translator *t, struct msg chain, const struct listener *l, bool is_mutual);
/* Copy a gateway's HTTP chains for its trusted proxies, whose x-forwarded-for these believe. */
void envoy_add_proxy_chains(struct msg listener, const struct listener *l);
struct str envoy_table_name(struct arena *a, const struct listener *l);
/* Return a list of the hosts of other servers that the listener's table must refuse. */
struct node *envoy_sibling_hosts(struct translator *t, const struct listener *l);
void envoy_routes(struct translator *t, struct msg manager, const struct listener *l);
/* Have screen.c set this key of our metadata, and return the key. */
struct str envoy_reading(struct translator *t, struct str key);
/* Give the Lua filter of that name its script, after all filters that call envoy_reading. */
void envoy_screen(struct translator *t, struct str filter, const struct listener *l);
void envoy_lua_string(struct buf *b, struct str text); /* with its quotes */
void envoy_trailers(struct translator *t, struct msg manager, const struct listener *l);
void envoy_limits(struct translator *t, struct msg manager, const struct listener *l);
void envoy_tokens(struct translator *t, struct msg manager, const struct listener *l);
void envoy_subnet(struct msg m, const struct cidr *subnet);
/* Add a set to the rules of an RBAC filter, which may have others with the same effect. */
void envoy_rules(struct translator *t, struct msg m, const struct policy_set *set);
/* m: filter chain, or manager */
void envoy_authorizers(struct translator *t, struct msg m, const struct listener *l, bool is_tcp);
void envoy_policies(struct translator *t, struct msg m, const struct listener *l, bool is_tcp);
void envoy_address_policies(struct translator *t, struct msg manager, const struct listener *l);
/* For the CUSTOM rules of dry runs, and those whose provider Envoy cannot ask. */
void envoy_unasked_policies(struct translator *t, struct msg manager);
/* Add an RBAC filter that is off unless `config`, one of envoy_rbac, has rules. */
void envoy_rbac_filter(struct translator *t, struct msg m, struct str name, struct msg config,
                       bool is_tcp);
/* Is it a provider that Envoy can ask? What others would have to check is refused. */
bool envoy_can_ask(const struct authorizer *a, bool is_tcp);
struct msg envoy_rbac(struct arena *a, bool is_tcp); /* an Any, without rules */
void envoy_deny_all(struct msg m, bool is_tcp);
/* Close the connections of peers that may not send the header of the PROXY protocol. */
void envoy_admit_balancers(struct msg chain, const struct listener *l);
/* `phases` has a bit for each enum extension_phase. */
void envoy_extensions(struct translator *t, struct msg m, const struct listener *l, unsigned phases,
                      bool is_tcp);
void envoy_access_logs(struct translator *t, struct msg proxy, const struct listener *l);
void envoy_tracing(struct translator *t, struct msg manager, const struct listener *l);

/* Replace the texts that Envoy would reject, in a message of the resource of this name. */
void envoy_check_texts(struct translator *t, struct str resource, struct node *message);

void envoy_find_open_clusters(struct translator *t);
void envoy_clusters(struct translator *t);
/* The name by which a route leads to this cluster. If the host has no such cluster, it is one that
 * never exists, because Envoy may still have that of an earlier configuration (rollout.h). */
struct str envoy_destination(struct translator *t, struct str cluster);
/* The cluster by which Envoy fetches a URL; empty: there can be none. Without `authorities` (PEM)
 * it trusts those of the system. */
struct str envoy_url_cluster(struct translator *t, struct str url, struct str authorities);
/* Is it a cluster whose failing endpoints callers avoid, though no document asks for that? */
static inline bool envoy_avoids_by_default(const struct cluster *c)
{
    /* Only an ejection keeps the next attempt of a TCP connection from the same endpoint. */
    const bool has_tcp_failover = c->protocol != APP_HTTP;

    return c->kind == CLUSTER_ENDPOINTS && (c->is_adaptive || has_tcp_failover) &&
           !c->outlier.is_on;
}
/* The failed connections in a row after which an endpoint is ejected; 0: it never is. */
uint32_t envoy_failures_to_eject(const struct cluster *c);
void envoy_endpoints(struct translator *t, struct msg cluster, const struct cluster *c);
void envoy_assignment(struct translator *t, struct msg m, const struct cluster *c,
                      const struct endpoint_set *set);
/* Must a handshake fail if the application does, so that another endpoint is tried? See tls.c. */
static inline bool envoy_awaits_application(const struct cluster *c, const struct endpoint_set *set)
{
    return c->protocol != APP_HTTP && set && set->count > 1;
}

/* tls.c: each fills a TransportSocket. */
void envoy_server_tls(struct translator *t, struct msg socket, const struct listener *l,
                      bool is_http);
void envoy_mesh_tls(struct translator *t, struct msg socket, const struct cluster *c,
                    struct str sni);
void envoy_origination(struct translator *t, struct msg socket, const struct cluster *c);
