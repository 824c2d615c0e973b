/* Declarations that the files of the compiler share. Other modules use mesh/compile/compile.h.
 *
 * Flow:      compile.c gathers services and rules into struct compiler. listener.c calls vhost.c
 *            and route.c for what a listener serves, cluster.c makes the clusters that routes name,
 *            and gateway.c opens gateways.
 * Ownership: everything lives in compiler.tmp for one call of compile(). What goes into the result
 *            is copied into the arena of its part.
 * Errors:    findings in compiler.f.
 * Threads:   nothing is shared between threads.
 * Units:     *_ms milliseconds.
 */
#pragma once

#include "mesh/catalog/candidates.h"
#include "mesh/catalog/scope.h"
#include "mesh/compile/host_index.h"
#include "mesh/compile/reuse.h"
#include "mesh/format/findings.h"
#include "mesh/kinds/object.h"
#include "mesh/schema/model.h"
#include "mesh/snapshot/snapshot.h"

struct self;
struct server_tls;
struct inbound;
struct offer;
struct virtual_service;
struct destination_rule;
struct traffic_policy;
struct subset;
struct mesh_config;
struct destination;
struct http_rule;
struct rule_destination;
struct extension_provider;
struct collector;
struct export_target;

#define HOUR_MS 3600000

/* The labels of a workload in metrics and logs. */
struct workload_labels {
    struct str workload, ns, app, version, canonical_service, canonical_revision;
    struct str network; /* or empty */
};

/* An HTTP rule and its document, in whose namespace the names of destinations are resolved. */
struct sourced_rule {
    const struct http_rule *rule;
    const struct object *from;
    unsigned number; /* in that document, from 1 */
};

/* A VirtualService with its hosts completed, and delegates replaced by their rules. */
struct rules {
    const struct object *object;
    const struct virtual_service *spec;
    struct str *hosts;
    struct sourced_rule *http;
    size_t http_count, http_cap;
    int group;        /* of visibility: 0 own namespace only, 1 exported to it by name, 2 public */
    bool is_for_mesh; /* callers of this host follow it */
    uint64_t digest;  /* of the document and its delegates, or 0 */
};

/* The VirtualServices that callers in the mesh may follow for one host, by precedence. */
struct host_rules {
    const struct rules *rules;
    struct host_rules *next;
};

/* The merged DestinationRules of one service. */
struct policy {
    const struct traffic_policy *top; /* NULL: none */
    const struct subset **subsets;
    size_t subset_count;
    const struct object **documents; /* the rules that contribute */
    size_t document_count;
};

struct blocks;

struct policy_rule {
    const struct object *object;
    const struct destination_rule *spec;
    struct str host;          /* completed */
    struct policy_rule *next; /* of this host */
};

/* A route table that is being filled. */
struct table {
    struct route_table *made;
    uint64_t scope; /* in which its domains are claimed (reuse.h) */
    struct vhost **vhosts;
    size_t count, cap;
    struct route_table *former; /* that its kept listeners have; NULL if there are none */
    bool is_unchanged;          /* once it is complete: `former` has the same virtual hosts */
};

struct kept_listener; /* listener.c */

struct candidate; /* extension.c */

struct compiler {
    const struct catalog *c;
    const struct self *self;
    struct findings *f;
    struct snapshot *out;
    const struct snapshot *root; /* that `out` is for one caller of; NULL: `out` is the root */
    struct inputs inputs;
    struct reuse *reuse;            /* NULL if no snapshot is made */
    struct arena tmp;               /* everything that is not part of the result */
    const struct mesh_config *mesh; /* NULL: there is none */
    /* the caller */
    /* the service whose identity it uses; NULL: the host's default caller */
    const struct local_service *as;
    struct str ns, identity;
    const struct labels *labels;
    struct workload_labels who;
    uint64_t who_digest, labels_digest; /* the first is also of `identity` */
    struct scope scope;                 /* of the caller */
    /* The services that exist here, one per host name, own namespace first. Those that callers see
     * come before those that only rules, gateways or the host itself need. */
    struct service **services;
    size_t seen_count, service_count;
    struct map by_fqdn;       /* -> struct service * */
    struct map mesh_names;    /* "reviews" -> the service that is reviews.mesh */
    struct map trusted_hosts; /* under a floor: root_trust_list_hosts() */
    struct map contested;     /* set of the keys of services that share a name */
    /* further visible services, which are only in the directory; may be NULL */
    const struct service_table *packed;
    struct map
        unpacked; /* set of the first labels of packed services that are also in `services` */
    bool needs_only_unpacked;     /* the called services need not be unpacked */
    struct host_index seen_hosts; /* of all that callers see; made on first use */
    bool has_seen_hosts;
    /* rules, best first */
    struct rules *rules;
    size_t rules_count;
    struct map exact_rules;     /* host -> struct host_rules * */
    struct map wild_rules;      /* the same for wildcards, with one VirtualService each */
    struct host_index unserved; /* -> the struct rules for the mesh whose host is no service */
    bool has_unserved;          /* that index is made on first use */
    struct policy_rule *policies;
    size_t policy_count;
    bool has_wild_policies;
    struct map policies_by_host; /* -> the best struct policy_rule * of that host, wildcards too */
    struct object **gateways;    /* oldest first */
    size_t gateway_count;
    bool has_auto_passthrough;    /* one of them has such a server */
    struct object_list observing; /* Telemetry and ProxyConfig documents */
    struct candidate_index candidates;
    /* Those for the service whose ports are compiled; the next lists have only its policies. */
    struct object_list documents;
    uint64_t service_digest;   /* of that service, and of the other names of its port */
    uint64_t documents_digest; /* or 0 */
    struct object **limits;    /* RateLimits, oldest first */
    size_t limit_count;
    struct module_run *modules;     /* those that have something to compile */
    struct object **authorizations; /* AuthorizationPolicies, oldest first */
    size_t authorization_count;
    struct object **authentications; /* RequestAuthentications, oldest first */
    size_t authentication_count;
    struct map common_rules;    /* what they depend on -> struct listener *, a reference */
    struct route *spare_routes; /* in tmp: reusable memory for the next virtual host */
    size_t spare_route_cap;
    struct map tables;    /* name -> struct table * */
    struct map listeners; /* names in use -> non-NULL */
    /* address -> struct listener *, for the listeners at the addresses of services */
    struct map outbound;
    struct kept_listener *kept; /* those of them whose route table may change */
    struct map any_address;     /* port -> the entries without an address that have it */
    /* set of the services whose endpoints all await a DNS response */
    struct map awaited;
};

/* ---- compile.c: small helpers, the caller and rules ---- */

/* Set up the caller; see compiler.as. compile_find_services() follows. */
void compile_begin(struct compiler *b, const struct catalog *c, const struct self *self,
                   const struct local_service *as, struct findings *f);
void compile_end(struct compiler *b);

struct str compile_join(struct arena *a, struct str ns, struct str name);
/* Find a document, as a fact that the current part depends on. */
const struct object *compile_find_object(const struct compiler *b, unsigned kind, struct str ns,
                                         struct str name);
struct str compile_object_name(struct compiler *b, const struct object *o);
void *compile_room(struct arena *a, void *array, size_t count, size_t *cap, size_t size);

/* Durations of documents (ns, maybe DURATION_UNSET), rounded up. */
int64_t compile_ms_or(int64_t ns, int64_t unset_ms);

/* Report whether the service is subscribed to and ready to be called. */
bool compile_is_subscribed(const struct compiler *b, const struct service *s);
/* Configure the listener for the protocol name of its port. */
void compile_version(struct listener *l, struct str word);
enum cluster_http compile_http_of(struct str word);
void compile_who_is(struct arena *a, const struct labels *l, struct str workload, struct str ns,
                    struct workload_labels *out);

/* Documents: lists of namespaces, age, and which VirtualService serves a host. */
bool compile_has_export(const struct str *list, size_t count, struct str want);
int compile_visibility(const struct compiler *b, const struct object *o, struct str ns);
/* Return true if the host is one that the root namespace trusts, and `ns` has no say in it. */
bool compile_is_trusted_host(const struct compiler *b, struct str fqdn, struct str ns);
const struct host_rules *compile_rules_for(struct compiler *b, struct str fqdn);

/* Called once per name, before for_each_hostname returns. */
typedef void compile_form_fn(void *arg, struct str form);

#define FORMS_MAX 6 /* of for_each_hostname */

void for_each_hostname(struct compiler *b, const struct service *s, compile_form_fn *fn, void *arg);
size_t compile_service_addresses(struct compiler *b, const struct service *s, struct addr **out);

/* ---- facts.c: what all parts may depend on (reuse.h) ---- */

/* Call it once the services and rules are found. `previous` may be NULL. */
void compile_begin_reuse(struct compiler *b, const struct snapshot *previous);

/* ---- services.c: which services exist for the caller ---- */

void compile_find_services(struct compiler *b);
void compile_unpack_services(struct compiler *b); /* moves all into compiler.services */
/* Find a service by its host name in lower case. */
const struct service *compile_service_at(struct compiler *b, struct str fqdn);
/* Find a service by namespace and host name, even if the caller does not see it. */
const struct service *compile_service_in(struct compiler *b, struct str ns, struct str fqdn);
bool compile_sees_below(struct compiler *b, struct str wildcard); /* does any match? */

/* ---- directory.c: services that need no more than their names and virtual addresses ---- */

void compile_find_contested(struct compiler *b);
bool compile_in_directory(const struct compiler *b, const struct service *s);
/* Report whether the service is in the directory and has never been called, so needs no listener.
 */
bool compile_is_unused(const struct compiler *b, const struct service *s);
void compile_directory(struct compiler *b);

/* ---- delegate.c ---- */

void compile_expand(struct compiler *b, struct rules *r); /* fills r->http */

/* ---- route.c: what VirtualServices say, as routes ---- */

/* The place where rules apply: the caller, its gateways and the port. */
struct route_scope {
    uint16_t port;
    const struct str *gateways; /* "mesh", or "ns/name" of every Gateway of the listener */
    size_t gateway_count;
    struct str ns; /* of the caller */
    const struct labels *labels;
};

/* A virtual host that is being filled. */
struct vhost_builder {
    struct compiler *b;
    struct vhost *vhost;
    struct route *routes; /* in b->tmp */
    size_t count, cap;
};

/* The destinations of a rule. */
struct targets {
    struct weighted_cluster *clusters;
    size_t count;
    uint32_t total;
    struct str pending; /* a service among them that has to be subscribed to first, or empty */
};

/* A listener's TCP routes while they grow. */
struct tcp_filling {
    struct compiler *b;
    struct listener *listener;
    struct tcp_route *routes; /* in b->tmp */
    size_t count, cap;
    bool is_closed; /* the last route matches every connection */
    struct str pending;
};

struct route_scope compile_mesh_place(const struct compiler *b, uint16_t port);
bool compile_names_place(struct compiler *b, const struct str *refs, size_t count,
                         struct str own_ns, const struct route_scope *p);

struct route *compile_new_route(struct vhost_builder *v);
void compile_match(struct vhost_builder *v, const struct object *o, const struct match_string *from,
                   struct match_string *to);
void compile_add_routes(struct vhost_builder *v, const struct rules *rules,
                        const struct route_scope *p);
/* The first of the list that has an HTTP rule for this place, or NULL. */
const struct rules *compile_http_rules_at(struct compiler *b, const struct host_rules *list,
                                          const struct route_scope *p);
/* A request to the host's own application is retried only if it was never sent. */
void compile_inbound_retry(struct retry_policy *out);
void compile_add_default_route(struct vhost_builder *v, const struct service *s, uint16_t port);
void compile_add_pending_route(struct vhost_builder *v, const struct service *s);
void compile_drop_route(struct route *r); /* releases a route that no virtual host uses */
bool compile_is_catch_all(const struct route *r);

void compile_add_tcp_routes(struct tcp_filling *t, const struct rules *rules,
                            const struct route_scope *p);
/* Returns false if the rules have no TLS route for this scope. */
bool compile_add_tls_routes(struct tcp_filling *t, const struct rules *rules,
                            const struct route_scope *p);
void compile_add_plain_tcp_route(struct tcp_filling *t, struct str name, struct str cluster);
void compile_tcp_end(struct tcp_filling *t);
/* Start from the listener's routes, except its final catch-all route. */
void compile_keep_tcp_routes(struct tcp_filling *t);
/* Report whether several services share the listener, separated by SNI. */
bool compile_shares_by_name(const struct listener *l, const struct service_port *port);
/* Add the service's TCP routes to those that the listener already has. */
void compile_service_tcp(struct compiler *b, struct listener *l, const struct service *s,
                         const struct service_port *port);

/* ---- action.c: what a rule does with a request ---- */

/* Return the cluster's name. `pending` gets the key of its service if that needs a subscription
 * first. */
struct str compile_destination(struct compiler *b, struct arena *a, const struct destination *d,
                               const struct object_meta *from, uint16_t used_port,
                               struct str *pending);
void compile_targets(struct compiler *b, struct arena *a, const struct rule_destination *list,
                     size_t count, const struct object_meta *from, uint16_t used_port,
                     struct targets *out);
/* Fill all of `r` except its name, match, timeout and retries. */
void compile_action(struct vhost_builder *v, const struct object *o, const struct http_rule *rule,
                    uint16_t port, struct route *r);

/* ---- site_split.c ---- */

struct destinations {
    const struct rule_destination *items;
    size_t count;
};

/* Return the destinations of a rule of `o`. A site's only service becomes its versions. */
struct destinations compile_site_split(struct compiler *b, const struct object *o,
                                       const struct http_rule *rule);

/* ---- vhost.c: route tables and their virtual hosts ---- */

struct table *compile_table_for(struct compiler *b, struct str name);
void compile_tables_end(struct compiler *b);
struct vhost_builder compile_vhost_begin(struct compiler *b, struct str name);
/* Add the previous virtual host with the present inputs to the table. If this returns false, the
 * caller compiles it, and calls reuse_end(). */
bool compile_vhost_keep(struct compiler *b, struct table *t, struct reuse_mark *mark);
void compile_vhost_end(struct vhost_builder *v, struct table *t);
/* Begin the inputs of a virtual host that compile_service_routes() fills. */
void compile_service_inputs(struct compiler *b, const char *kind, const struct service *s,
                            const struct service_port *port, const struct table *t);
void compile_service_routes(struct vhost_builder *v, const struct service *s,
                            const struct service_port *port);
void compile_service_vhost(struct compiler *b, const struct service *s,
                           const struct service_port *port, struct table *t, uint16_t number);
/* Does the caller see a service with this host, or one below this wildcard? */
bool compile_has_service(struct compiler *b, struct str host);
void compile_unregistered_hosts(struct compiler *b, struct table *t);

/* ---- ingress.c: inbound ports, from the registration or the workload's Sidecar ---- */

/* An inbound port of a service of this host. */
struct inbound {
    const struct local_service *service;
    uint16_t port;
    struct str protocol; /* as service_port.protocol */
    struct addr listen;  /* the agent listens here itself; family 0: by redirect */
    struct addr app;
    struct str app_socket;              /* the application's Unix socket, or empty */
    const struct connection_pool *pool; /* the Sidecar's; NULL: that of DestinationRules */
    /* TLS to terminate instead of the mesh's, or NULL. `protocol` is the protocol inside it. */
    const struct server_tls *tls;
    /* the document that has this port; NULL: the registration, or a Sidecar */
    const struct offer *offer;
    uint16_t offered_port;         /* the port that clients of that service dial */
    const struct service *offered; /* the offer's service, for metrics; NULL: `service` */
};

void compile_inbound(struct compiler *b, const struct local_service *s);

/* ---- policy.c: which DestinationRules count ---- */

/* Merge the DestinationRules of a service for callers in the namespace `caller`. */
void compile_find_policy(struct compiler *b, const struct service *s, struct str caller,
                         struct policy *out);
/* Return the connection pool that DestinationRules set for a service on its own host, or NULL. */
const struct connection_pool *compile_own_pool(struct compiler *b, const struct inbound *in);
/* Return the next Service or ServiceEntry that selects the workload, or NULL at the end. `after` is
 * NULL for the first. */
const struct object *compile_next_offer(struct compiler *b, const struct local_service *s,
                                        const struct object *after, struct offer *out);

/* ---- cluster.c: services as clusters with endpoints ---- */

struct cluster *compile_new_cluster(struct compiler *b, struct str name, enum cluster_kind kind);
/* Set the names under which the cluster appears in metrics. */
void compile_name_service(struct cluster *c, struct str fqdn, struct str name, struct str ns);
struct tcp_keepalive;
void compile_probes(const struct tcp_keepalive *k, struct tcp_probes *out); /* NULL: no change */
void compile_clusters(struct compiler *b);
void compile_inbound_cluster(struct compiler *b, const struct inbound *in, struct str name);

/* ---- balance.c: how endpoints are chosen ---- */

struct load_balancer;

void compile_balance(struct cluster *c, const struct load_balancer *lb); /* NULL: the defaults */
void compile_ring(struct endpoint_rule *rule, const struct load_balancer *lb); /* likewise */
void compile_warmup(struct endpoint_rule *rule, const struct load_balancer *lb);
void compile_sessions(struct cluster *c, const struct service *s); /* after compile_balance() */

/* ---- locality.c: near endpoints first ---- */

/* `ejects`: outlier detection is on. */
void compile_locality(const struct compiler *b, struct arena *a, const struct load_balancer *lb,
                      bool ejects, struct locality_rule *out);

/* ---- endpoints.c ---- */

/* Return a workload's label, or else the value that its locality or network implies. */
struct locality;
struct str compile_place_label(const struct labels *labels, const struct locality *place,
                               struct str network, struct str key);

/* ---- tls.c: certificates that are not the mesh's ---- */

struct str compile_words(struct arena *a, const struct str *list, size_t count); /* "one two" */
/* Fill a client's TLS material from files or from its Credential. Returns false if the Credential
 * is missing or lacks what the mode needs; `m` then stays empty, and connections fail. */
void compile_client_files(struct arena *a, const struct client_tls *t, struct tls_material *m);
bool compile_client_credential(struct compiler *b, struct arena *a, struct str ns,
                               const struct client_tls *t, bool may_trust_system,
                               struct tls_material *m);
/* Returns NULL, or the reason why the server cannot be opened. */
const char *compile_tls_end(struct compiler *b, struct arena *a, const struct server_tls *t,
                            struct str ns, bool is_http, struct tls_termination **out);
/* Return settings whose credential_names answer the open ACME challenges of a server. */
struct server_tls compile_open_challenges(struct compiler *b, const struct server_tls *t,
                                          struct str ns);

/* ---- listener.c: outbound and inbound ---- */

struct listener *compile_new_listener(struct str name, enum listener_kind kind,
                                      enum app_protocol protocol, const struct addr *at);
void compile_listener_who(struct listener *l, const struct workload_labels *who);
/* Find the outbound listener at this address and port, or NULL. `bits`: of a block, or 0. */
struct listener *compile_outbound_at(const struct compiler *b, const struct addr *at,
                                     unsigned bits);
void compile_add_outbound(struct compiler *b, struct listener *l);
void compile_outbound(struct compiler *b);
/* Once all tables are complete, give their new contents to the listeners that were kept. */
void compile_outbound_end(struct compiler *b);
/* Begin the inputs of the listener or cluster of the port. */
void compile_inbound_inputs(struct compiler *b, const char *kind, const struct inbound *in);
/* Returns NULL, or the reason why the port cannot be served. */
const char *compile_inbound_port(struct compiler *b, const struct inbound *in);

/* ---- unknown.c: destinations without an entry ---- */

void compile_unknown_hosts(struct compiler *b, struct table *t); /* requests for any other host */
void compile_unknown_tcp(struct tcp_filling *t); /* the last route: for all other connections */
void compile_unknown(struct compiler *b);
/* If unknown destinations are captured, make the service reachable by Host or SNI at any address
 * with this port. */
void compile_known_by_name(struct compiler *b, const struct service *s,
                           const struct service_port *port, uint16_t number);
bool compile_takes_unknown(const struct compiler *b);  /* all destinations are captured */
bool compile_passes_unknown(const struct compiler *b); /* neither refuses them nor uses a proxy */
/* Like compile_known_by_name(), for a service without listeners. */
void compile_unused_by_name(struct compiler *b, const struct service *s);
/* Find or make the listener for any address with this port. */
struct listener *compile_listener_of_port(struct compiler *b, uint16_t number);
/* Make connections with the service's name as their SNI wait for its rules. */
void compile_add_pending_name(struct tcp_filling *t, const struct service *s);

/* ---- any_address.c: ServiceEntries without an address ---- */

void compile_add_any_address(struct compiler *b, const struct service *s,
                             const struct service_port *port);
/* Serve the ports that were added. Call it after compile_unknown(), whose listeners it shares. */
void compile_any_addresses(struct compiler *b);

/* ---- members.c: calls to other hosts of the mesh by their own addresses ---- */

void compile_members(struct compiler *b);

/* ---- telemetry.c, access_log.c ---- */

struct file_log;

void compile_telemetry(struct compiler *b);
#define TELEMETRY_LEVELS 3 /* mesh, namespace, workload */
/* Find the Telemetry document of each level, or NULL, for a service or gateway of this host, or for
 * its callers if `s` is NULL. */
void compile_telemetry_levels(const struct compiler *b, const struct local_service *s,
                              const struct object *out[TELEMETRY_LEVELS]);
/* MeshConfig's accessLog* */
void compile_mesh_log(struct compiler *b, struct access_log_target *out);
void compile_file_log(struct compiler *b, const struct file_log *from,
                      struct access_log_target *out);
/* envoyOtelAls */
void compile_collector_log(struct compiler *b, const struct extension_provider *p,
                           struct access_log_target *out);

/* ---- provider.c: extension providers ---- */

/* Find a provider of the MeshConfig by name. */
const struct extension_provider *compile_provider(const struct compiler *b, struct str name);
/* Find the service that a provider names. */
const struct service *compile_provider_service(struct compiler *b, struct str name);
/* `usual` has the default protocol and path. Returns false if the collector's service does not
 * exist. */
bool compile_export_target(struct compiler *b, struct arena *a, struct str provider,
                           const struct collector *from, const struct export_target *usual,
                           struct export_target *to);

/* ---- own_labels.c ---- */

void compile_own_labels(struct compiler *b);
/* Add those of one more caller, which is no service of the host. */
void compile_add_own_labels(struct snapshot *s, const struct local_service *caller,
                            struct str network);

/* ---- tracing.c ---- */

void compile_tracing(struct compiler *b);

/* ---- limit.c: rate limits ---- */

void compile_limits(struct compiler *b, const struct local_service *s, struct listener *l);

/* ---- module_filters.c: the hooks of mesh/kinds/module.h ---- */

void compile_modules_begin(struct compiler *b);
/* Pass them the listener of a service or gateway. */
void compile_modules_listener(struct compiler *b, const struct local_service *s,
                              struct listener *l);
/* Pass them all outbound listeners. */
void compile_modules_outbound(struct compiler *b);
void compile_modules_end(struct compiler *b);

/* ---- tokens.c: JWT authentication ---- */

void compile_tokens(struct compiler *b, const struct local_service *s, struct listener *l);

/* ---- authorization.c: AuthorizationPolicies ---- */

void compile_authorization(struct compiler *b, const struct local_service *s, struct listener *l);
struct pattern compile_text_pattern(struct str s); /* "a", "a*", "*a" or "*"; shares its text */
/* Does this value of a policy in the namespace `ns` match the identity? */
bool compile_names_caller(struct compiler *b, struct str ns, enum attribute a, struct str value,
                          struct str identity);

struct service_policies {
    const struct local_service *service;
    struct object_list list;
};

/* Select the policies that apply to the port of a service. */
struct service_policies compile_service_policies(struct compiler *b, const struct local_service *s,
                                                 struct object *const *from, size_t count);
/* Collect the rules of the policies that have the set's action. Returns false if there is no such
 * policy. That differs from an ALLOW set without rules, which denies everything. With
 * `by_server_name`, a TCP connection matches the hosts of a rule only by its server name, and not
 * always. */
bool compile_policy_set(struct compiler *b, const struct service_policies *own, struct arena *a,
                        bool by_server_name, struct policy_set *set);

/* ---- common_rules.c: what listeners with the same documents share ---- */

/* Return the JWT rules and the policies, without authorizers, for such a listener of the service.
 * The compiler keeps the reference. */
struct listener *compile_common_rules(struct compiler *b, const struct local_service *s,
                                      const struct listener *l);
void compile_take_common_rules(struct listener *l, struct listener *common);
void compile_drop_common_rules(struct compiler *b);

/* ---- authorizers.c: external authorization ---- */

void compile_authorizers(struct compiler *b, const struct local_service *s, struct listener *l);

/* ---- passwords.c: CUSTOM policies that name a Credential ---- */

/* Return the name of the authorizer that a CUSTOM policy belongs to. */
struct str compile_authorizer_name(struct compiler *b, const struct object *policy);
/* Fill the authorizer of this name. Returns false if the name is that of a provider instead. */
bool compile_password(struct compiler *b, struct arena *a, struct authorizer *to);

/* ---- bound.c: listeners that callers dial without capture ---- */

void compile_explicit_listeners(struct compiler *b);
/* Route the HTTP ports of all services by "name:port", and one port of each by the name alone. The
 * services are those that `e` sees, or those that captured traffic sees if `e` is NULL. */
void compile_by_host(struct compiler *b, const struct scope_entry *e, struct table *t);

/* ---- egress.c: listeners of the Sidecar's egress; after compile_explicit_listeners ---- */

void compile_egress(struct compiler *b);

/* ---- gateway.c: what a gateway service opens ---- */

void compile_gateway(struct compiler *b, const struct local_service *s);
