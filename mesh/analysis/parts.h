/* What the files of the analysis share. */
#pragma once

#include "mesh/analysis/validate_set.h"
#include "mesh/base/multimap.h"
#include "mesh/kinds/check.h"
#include "mesh/kinds/kinds.h"

struct destination_rule;
struct gateway;
struct gateway_server;
struct http_rule;

/* ---- index.c ---- */

/* Lists of struct object; those of wildcards are at "*". */
struct validate_index {
    struct str domain;
    struct multimap by_name;    /* "Kind ns/name" */
    struct multimap by_kind;    /* its name */
    struct multimap documented; /* FQDN: Services and ServiceEntries */
    struct multimap entries;    /* namespace and host: ServiceEntries */
    /* FQDN, wildcards as they are: VirtualServices for callers in the mesh */
    struct multimap mesh_hosts;
    struct multimap gateway_hosts; /* the same for those that name gateways */
    struct multimap policies;      /* FQDN: DestinationRules */
    struct multimap selectors;     /* see index_selecting() and index_in_namespace() */
    struct multimap servers;       /* see index_servers() */
    struct multimap related;       /* see relations.h */
    /* Its documents are in the lists above. NULL before it is first set. */
    const struct derivation *derivation;
};

/* Servers of different families cannot share a port. */
enum server_family { SERVER_HTTP, SERVER_TLS, SERVER_TCP, SERVER_FAMILIES };

/* Add a document to a list, or remove it. It is listed once, however often it has the key. */
void index_file(struct multimap *m, struct str key, struct object *o, bool is_added);
struct object *index_labelled(const struct validate_index *x, struct str label);
/* Return the selector for workloads, or NULL if the document has none. */
const struct label_selector *index_selector_of(const struct object *o);
/* The next two know Sidecars, PeerAuthentications, RequestAuthentications, Telemetry, Services, and
 * ServiceEntries that have a selector. A document is filed under one label of its selector, or
 * under NULL if that has none. */
struct multimap_list index_selecting(const struct validate_index *x, enum kind_id kind,
                                     struct str ns, const struct label *label, struct arena *a);
struct multimap_list index_in_namespace(const struct validate_index *x, enum kind_id kind,
                                        struct str ns, struct arena *a);
enum server_family index_family_of(const struct gateway_server *s);
struct str index_server_host(struct str host); /* without its namespace */
/* Return the Gateways that have such a server. An empty host stands for any. */
struct multimap_list index_servers(const struct validate_index *x, uint32_t port,
                                   enum server_family family, struct str host, struct arena *a);

/* Remove and return the last object of the list, or NULL. */
static inline const struct object *pop_last(struct multimap_list *list)
{
    return list->count ? list->items[--list->count] : NULL;
}

/* ---- world.c ---- */

struct workload_table {
    bool is_listed;
    struct multimap_list all; /* of struct known_workload */
    unsigned queries, hints;
    struct multimap by_key; /* filled once there have been many queries */
    struct map namespaces;  /* filled on first use */
};

/* One run of the analysis. */
struct world {
    const struct validate_index *index;
    const struct validate_scope *scope; /* may be NULL */
    struct str root_namespace;
    /* applied or deleted by the change under examination; NULL: there is no change */
    const struct object_list *touched;
    struct object **replaced; /* the stored version of each of these, or NULL */
    bool wants_breaks_only;   /* documents that the change does not touch are being checked */
    struct map lost_hosts;    /* FQDNs that lose a Service or ServiceEntry by the change */
    /* Documents that the change does not touch, and that are unsafe after it. */
    struct object_list exposed;
    const struct object *unchecked; /* a protection that may be exposed too, or NULL */
    uint64_t changed_kinds;         /* unsafe_check() runs only what reads these kinds; 0: all */
    struct workload_table workloads;
    struct map places;       /* in `touched`, by kind, namespace and name; filled on first use */
    struct map services;     /* what services_find() has returned */
    size_t steps;            /* see world_may_search() */
    size_t omitted_searches; /* for their cost; a document that protects is then refused */
    struct arena scratch;
};

void world_init(struct world *w, const struct validate_index *x,
                const struct validate_scope *scope);
void world_done(struct world *w);
/* Pay for the comparisons of a search whose only result is a finding, and return whether it may be
 * made. Every such search that compares two lists asks first. */
bool world_may_search(struct world *w, size_t comparisons);
struct multimap_list world_of_kind(const struct world *w, enum kind_id kind);
const struct object *world_find(struct world *w, enum kind_id kind, struct str ns, struct str name);
struct str world_fqdn(struct world *w, struct str host, struct str ns);
bool world_is_partial(const struct world *w);
bool world_is_derived(const struct world *w, const struct object *o);
/* Is `o` the document under examination? That may be a copy of the one in the index. */
bool world_is_same(const struct check *c, const struct object *o);
/* Return the document of that kind and name that the change brings or deletes, or NULL. */
const struct object *world_touched(struct world *w, enum kind_id kind, struct str ns,
                                   struct str name);
/* Return the stored version of a document that the change touches, or NULL. */
const struct object *world_replaced(struct world *w, const struct object_meta *m);
/* May the author of the change edit this namespace? */
bool world_is_own(const struct world *w, struct str ns);
/* The documents of other teams cannot hold up an editor; those of the root namespace can. */
bool world_is_binding(const struct world *w, struct str ns);
/* So can a VirtualService that leads to the editor's service, unless another team may have written
 * it. `routes` may be NULL. */
bool world_routes_are_binding(const struct world *w, const struct object *routes);
/* Is the first document the older one, after the change? */
bool world_is_older(struct world *w, const struct object *a, const struct object *b);
/* Does the MeshConfig refuse calls to unknown hosts? */
bool world_is_registry_only(struct world *w);
/* Is there a change, which does not touch the document of `c`? */
bool world_is_bystander(struct world *w, const struct check *c);
/* The unchanged document of `c` depends on `target`. The error is reported at the change. */
void world_fail_in_use(struct world *w, const struct check *c, const struct object *target,
                       struct str detail);

/* ---- relations.c ---- */

void relations_set(struct validate_index *x, struct object *o, bool is_added, struct arena *a);
/* Return the policies whose hosts may include one of the Gateway. */
struct object_list related_policies(struct world *w, const struct gateway *g);

/* ---- repetition.c ---- */

struct repetition {
    double bytes;
    const struct object *most; /* of those that the author of the change may read; or NULL */
    double most_bytes;
};

struct repetition repetition_of_mesh(struct world *w);
/* The index has the state after the change, and `before` is the derivation before it. */
bool repetition_may_grow(struct world *w, const struct object_list *written,
                         const struct derivation *before);
bool repetition_is_over(const struct repetition *r);
/* The error is at the largest document if that has a file, and else at `cause`. That may be NULL
 * if `most` is not. */
void repetition_fail(struct world *w, const struct repetition *r, const struct object *cause,
                     struct findings *f);

/* ---- unsafe.c ---- */

#define KIND_BIT(kind) (UINT64_C(1) << (kind))

enum lasting_input {
    ANY_DOCUMENT, /* it has no nodes */
    PROTECTING,   /* only one that protects something */
    WITH_NODES,   /* the same, but it is decoded again */
};

/* A check whose unsafe findings can last. */
struct lasting_check {
    enum kind_id kind;
    void (*check)(struct world *w, const struct check *c, const struct object *o);
    uint64_t reads; /* a change of these kinds can make an untouched document unsafe */
    enum lasting_input input;
};

/* Add the unsafe findings of a document of the index. */
void unsafe_check(struct world *w, const struct object *o, struct findings *f);
/* Fill in `exposed`, and refuse the change if that exceeds the limit of comparisons. The index has
 * the state after the change. */
void unsafe_find_exposed(struct world *w, struct findings *f);

/* ---- workloads.c ---- */

#define ROLES_OF_AGENTS (ROLE_OF_SERVICE | ROLE_OF_GATEWAY)
#define ROLES_ALL       (ROLES_OF_AGENTS | ROLE_OF_ENTRY)

/* A member that is empty or NULL matches every workload. */
struct workload_query {
    unsigned roles;
    struct str ns, name, account, host;
    const struct labels *labels;
};

struct selection {
    struct workload_query query;
    struct multimap_list rest;
};

bool workloads_are_known(const struct world *w); /* if not, every selection is empty */
struct selection workloads_select(struct world *w, struct workload_query q);
const struct known_workload *selection_next(struct selection *s); /* NULL at the end */
const struct known_workload *workloads_first(struct world *w, struct workload_query q);
const struct map *workloads_namespaces(struct world *w); /* the keys are those with a workload */
/* Return what was probably meant by a query that matches nothing, or an empty text. */
struct str workloads_hint(struct world *w, struct workload_query q, struct arena *a);

/* ---- services.c ---- */

/* A host name, with all that defines it. */
struct known_service {
    struct str fqdn;
    struct object_list documents; /* Services and ServiceEntries */
    bool is_registered;
    struct service_port *ports;
    size_t port_count; /* 0 also if they are not known */
};

bool services_is_registered(const struct world *w, struct str fqdn, struct str ns);
bool services_know(struct world *w, struct str fqdn, struct str ns);
/* Is it certain that nothing defines the name? */
bool services_lack(struct world *w, struct str fqdn, struct str ns);
/* The result is shared by all callers, so its lists must not be changed. */
struct known_service services_find(struct world *w, struct str fqdn, struct str ns);
/* Does the caller choose the address, as with resolution NONE? */
bool services_is_unresolved(const struct known_service *s);
/* Count the endpoints that have the labels. Returns 0 also if the number is not known. */
size_t services_count_endpoints(struct world *w, const struct known_service *s,
                                const struct labels *subset);
struct str services_hint(struct world *w, struct findings *f, struct str host, struct str ns);
void services_check_workload(struct world *w, const struct check *c, const struct object *o);
void services_check_entry(struct world *w, const struct check *c, const struct object *o);

/* ---- destination_rules.c ---- */

/* Return the DestinationRule that declares the subset, or NULL. */
const struct object *destination_rules_find(const struct world *w, struct str fqdn,
                                            struct str subset);
/* Is it certain that the subset of that rule has no endpoint? */
bool destination_rules_is_empty(struct world *w, const struct object *rule, struct str subset,
                                const struct known_service *s);
void destination_rules_check(struct world *w, const struct check *c, const struct object *o);
/* Check only whether STRICT refuses the calls that the rule makes. */
void destination_rules_check_strict(struct world *w, const struct check *c, const struct object *o);
bool destination_rules_subset_encrypts(const struct destination_rule *r);
/* Report a rule whose TLS is only in subsets, if no route chooses a subset. */
void destination_rules_check_subsets(struct world *w, const struct check *c,
                                     const struct object *o);
/* Report a rule without TLS that takes the place of a wildcard rule with it. */
void destination_rules_check_wider(struct world *w, const struct check *c, const struct object *o);

/* ---- effects.c ---- */

/* Take dotted paths from a list separated by blanks, and return the node of the next one that is
 * written and is neither false nor empty; "." is the message itself. NULL at the end. */
const struct node *effects_next_setting(const struct node *message, struct str *paths);
void effects_warn(const struct check *c, const struct node *setting, const char *reason,
                  const char *hint, bool is_unsafe);

/* ---- the checks of the other files ---- */

void policy_effects_check(struct world *w, const struct check *c, const struct object *o);
void route_effects_check(struct world *w, const struct check *c, const struct object *o);
/* uncaptured.c: report rules for calls that no agent sees. */
void uncaptured_check(struct world *w, const struct check *c, const struct object *o);
/* Report a ServiceEntry that opens a port to every address, although unknown hosts are refused. */
void uncaptured_check_entry(struct world *w, const struct check *c, const struct object *o);
void skipped_policies_check(struct world *w, struct findings *f);
void routes_check_twins(struct world *w, const struct check *c, const struct object *o);
void routes_check(struct world *w, const struct check *c, const struct object *o);
void routes_check_references(struct world *w, const struct check *c, const struct object *o);
/* Check a destination. If it has a port, only `gateways` and `exportTo` of `vs` are read. */
void routes_check_destination(struct world *w, const struct check *c,
                              const struct virtual_service *vs, const struct destination *d);
/* Return another VirtualService that some callers of the host see beside `o`, or NULL. */
const struct object *routes_find_twin(struct world *w, const struct object *o, struct str fqdn);
void merged_routes_check(struct world *w, const struct check *c, const struct object *o);
void sites_check(struct world *w, const struct check *c, const struct object *o);
/* Report a host of a site that the operator's own policies were meant to restrict, and do not. */
void sites_check_policies(struct world *w, const struct check *c, const struct object *gateway);
/* site_coverage.c: report each policy that the change lets the requests of a route avoid. */
void site_coverage_check(struct world *w, const struct derivation *before, struct findings *f);
void gateways_check(struct world *w, const struct check *c, const struct object *o);
void gateways_check_credentials(struct world *w, const struct check *c, const struct object *o);
/* Warn of the other Gateways that have the ports and hosts of this one. */
void gateways_check_rivals(struct world *w, const struct check *c, const struct object *o);
bool gateways_serves(struct world *w, const struct object *gateway, struct str ns, struct str host);
bool gateways_opens(struct world *w, const struct known_workload *x, uint32_t port);
void gateway_protections_check_routes(struct world *w, const struct check *c,
                                      const struct object *o);
void gateway_protections_check_sites(struct world *w, const struct check *c,
                                     const struct object *o);
void gateway_protections_check_password(struct world *w, const struct check *c,
                                        const struct object *o);
/* Does a rule forward requests, other than the challenges of ACME? */
bool gateway_protections_forwards(const struct virtual_service *vs);
/* Return the delegate of a rule of `routes`, or NULL. */
const struct object *gateway_protections_delegate(struct world *w, const struct object *routes,
                                                  const struct http_rule *r);
bool gateways_has_certificate(struct world *w, struct str ns, struct str name);
bool gateways_has_authorities(struct world *w, struct str ns, struct str name);
/* Check what a VirtualService expects of the Gateway that it names at `at`. */
void gateways_check_binding(struct world *w, const struct check *c,
                            const struct virtual_service *vs, const struct object *gateway,
                            const struct node *at);
/* Check a destination that may be a gateway. Returns true if there is a finding. */
bool gateways_check_destination(struct world *w, const struct check *c, const struct destination *d,
                                const struct known_service *s);
void selectors_check(struct world *w, const struct check *c, const struct object *o);
/* Return the query for the workloads that the selector of a document means. */
struct workload_query selectors_query(const struct world *w, const struct object *o);
/* Do the wider PeerAuthentications make the workloads of this one STRICT? */
bool selectors_inherits_strict(struct world *w, const struct object *o);
bool selectors_has_authentication(struct world *w, const struct known_workload *x);
/* Is the trust domain the mesh's own, an alias, or that of a trusted authority? */
bool policies_knows_domain(struct world *w, struct str domain);
void policies_check(struct world *w, const struct check *c, const struct object *o);
/* connections.c: report a rule that refuses by what no connection to its workloads has. */
void connections_check(struct world *w, const struct check *c, const struct object *o);
/* Report a refusal by ipBlocks at a service, which a visitor passes by way of a gateway. */
void connections_check_addresses(struct world *w, const struct check *c, const struct object *o);
void policies_check_providers(struct world *w, const struct check *c, const struct object *o);
/* Warn if an AuthorizationPolicy asks for the passwords of a Credential that has none. */
void policies_check_users(struct world *w, const struct check *c, const struct object *policy);
/* mesh_settings.c: warn of what the change of a MeshConfig or MeshNetworks does unasked. */
void mesh_settings_check_change(struct world *w, struct findings *f);
void rate_limits_check(struct world *w, const struct check *c, const struct object *o);
