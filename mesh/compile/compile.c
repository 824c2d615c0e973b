/* Istio's meaning of rules, applied once and for all: what is left for the proxy is tables and
 * names. In order of this file: the caller, precedence of documents (docs/istio/precedence.md), names, the whole. The
 * other files of this folder make the parts.
 *
 * The caller, whose namespace and labels select rules, is that of model_caller. */
#include "mesh/compile/compile.h"

#include <stdlib.h>
#include <string.h>

#include "mesh/base/concat.h"
#include "mesh/compile/own_headers.h"
#include "mesh/catalog/root_trust.h"
#include "mesh/compile/parts.h"
#include "mesh/compile/shared_port.h"
#include "mesh/compile/tls_rules.h"
#include "mesh/document/decode.h"
#include "mesh/kinds/authorization_policy.h"
#include "mesh/kinds/destination_rule.h"
#include "mesh/kinds/gateway.h"
#include "mesh/kinds/kinds.h"
#include "mesh/kinds/mesh_config.h"
#include "mesh/kinds/object.h"
#include "mesh/kinds/virtual_service.h"

/* ---- small helpers ---- */

struct str compile_join(struct arena *a, struct str ns, struct str name)
{
    return CONCAT(a, ns, STR("/"), name);
}

/* Room for one more in an array in `a`, which doubles. */
void *compile_room(struct arena *a, void *array, size_t count, size_t *cap, size_t size)
{
    void *more;

    if (count < *cap)
        return array;
    *cap = *cap ? *cap * 2 : 8;
    more = arena_array(a, *cap, size);
    if (count)
        memcpy(more, array, count * size);
    return more;
}

static int64_t to_ms(int64_t ns)
{
    return ns <= 0 ? 0 : (ns - 1) / 1000000 + 1;
}

int64_t compile_ms_or(int64_t ns, int64_t unset_ms)
{
    return ns == DURATION_UNSET ? unset_ms : to_ms(ns);
}

const struct object *compile_find_object(const struct compiler *b, unsigned kind, struct str ns, struct str name)
{
    reuse_read(b->reuse, FACT_DOCUMENT + kind, name);
    return catalog_object(b->c, kind, ns, name);
}

struct str compile_object_name(struct compiler *b, const struct object *o)
{
    return arena_printf(b->f->arena, "%s %.*s/%.*s", o->meta.kind->name, STR_ARG(o->meta.ns),
                        STR_ARG(o->meta.name));
}

bool compile_is_subscribed(const struct compiler *b, const struct service *s)
{
    return map_get(&b->c->subscribed, s->key) && !map_get(&b->awaited, s->key);
}

enum cluster_http compile_http_of(struct str word)
{
    if (word.n == 0)
        return CLUSTER_HTTP_SAME;
    return app_is_http2(word) ? CLUSTER_HTTP2 : CLUSTER_HTTP1;
}

/* Labels that name a workload in metrics; Istio's documentation calls them those of the canonical service. */
void compile_who_is(struct arena *a, const struct labels *l, struct str workload, struct str ns,
                    struct workload_labels *out)
{
    static const char *const names[] = {"service.istio.io/canonical-name", "app.kubernetes.io/name",
                                        "app"};
    static const char *const revisions[] = {"service.istio.io/canonical-revision",
                                            "app.kubernetes.io/version", "version"};
    struct str app = labels_get(l, STR("app")), version = labels_get(l, STR("version"));
    struct str service = STR_NONE, revision = STR_NONE, network = labels_get(l, STR(NETWORK_LABEL));

    *out = (struct workload_labels){0};
    for (size_t i = 0; service.n == 0 && i < COUNT(names); i++)
        service = labels_get(l, str_from(names[i]));
    for (size_t i = 0; revision.n == 0 && i < COUNT(revisions); i++)
        revision = labels_get(l, str_from(revisions[i]));
    if (workload.n == 0)
        workload = STR("unknown");
    out->workload = arena_str(a, workload);
    out->ns = arena_str(a, ns.n ? ns : STR("unknown"));
    out->app = arena_str(a, app.n ? app : STR("unknown"));
    out->version = arena_str(a, version.n ? version : STR("unknown"));
    out->canonical_service = arena_str(a, service.n ? service : workload);
    out->canonical_revision = arena_str(a, revision.n ? revision : STR("latest"));
    out->network = network.n ? arena_str(a, network) : STR_NONE;
}

/* ---- the caller and the rules that count ---- */

static void find_caller(struct compiler *b)
{
    const struct self *self = b->self;
    struct caller c = b->as ? (struct caller){.service = b->as, .ns = b->as->ns, .labels = &b->as->labels}
                            : model_caller(self->services, self->service_count, self->ns);

    /* A gateway's name is for rules only: the host's own calls are not the gateway's. */
    b->identity = c.service && (b->as || !c.service->is_gateway) ? c.service->identity : self->identity;
    b->ns = c.ns;
    b->labels = c.labels;
    compile_who_is(&b->tmp, b->labels, c.service ? c.service->name : self->host, b->ns, &b->who);
    if (!b->who.network.n)
        b->who.network = self->network;
    if (b->as && b->as->key.n == 0) /* people: the host receives and captures by that Sidecar */
        c = model_caller(self->services, self->service_count, self->ns);
    scope_init(&b->scope, b->c->objects, b->c->object_count, b->c->root_namespace, &c);
}

bool compile_has_export(const struct str *list, size_t count, struct str want)
{
    for (size_t i = 0; i < count; i++) {
        if (str_eq(list[i], want))
            return true;
    }
    return false;
}

/* Group of visibility for namespace `ns`, -1 if the rule is not exported there. */
int compile_visibility(const struct compiler *b, const struct object *o, struct str ns)
{
    struct exports e = mesh_exports(b->mesh, o);
    bool names_it = compile_has_export(e.to, e.count, ns);

    if (e.count == 0 || compile_has_export(e.to, e.count, STR("*")))
        return 2;
    if (str_eq(o->meta.ns, ns) && (compile_has_export(e.to, e.count, STR(".")) || names_it))
        return e.count == 1 ? 0 : 1;
    return names_it ? 1 : -1;
}

static int compare_rules(const void *x, const void *y)
{
    const struct rules *a = x, *b = y;

    return a->group != b->group ? a->group - b->group : object_older_first(a->object, b->object);
}

/* Inside one host: rules with a selector first, then the oldest. */
static int compare_policies(const void *x, const void *y)
{
    const struct policy_rule *a = x, *b = y;

    if ((a->spec->workload_selector != NULL) != (b->spec->workload_selector != NULL))
        return a->spec->workload_selector ? -1 : 1;
    return object_older_first(a->object, b->object);
}

static struct host_rules *new_host_rules(struct compiler *b, const struct rules *r)
{
    struct host_rules *made = ARENA_NEW(&b->tmp, struct host_rules);

    made->rules = r;
    return made;
}

static void index_host(struct compiler *b, const struct rules *r, struct str host)
{
    struct map *m = str_has(host, '*') ? &b->wild_rules : &b->exact_rules;
    struct host_rules *last = map_get(m, host);

    while (last && last->next)
        last = last->next;
    if (!last)
        map_put(m, host, new_host_rules(b, r));
    else if (m == &b->exact_rules && last->rules != r)
        last->next = new_host_rules(b, r);
}

static void index_rules(struct compiler *b)
{
    qsort(b->rules, b->rules_count, sizeof(struct rules), compare_rules);
    for (size_t i = 0; i < b->rules_count; i++) {
        struct rules *r = &b->rules[i];

        for (size_t k = 0; r->is_for_mesh && k < r->spec->hosts_count; k++)
            index_host(b, r, r->hosts[k]);
    }
}

/* Callers of this host follow it, if it is exported to them and their Sidecar takes it. */
static bool is_for_mesh(const struct compiler *b, const struct rules *r)
{
    bool taken = false;

    for (size_t i = 0; i < r->spec->hosts_count; i++)
        taken = taken || scope_takes_rule(&b->scope, r->object->meta.ns, r->hosts[i]);
    return taken && r->group >= 0 && virtual_service_is_for_mesh(r->spec);
}

static void add_virtual_service(struct compiler *b, const struct object *o)
{
    struct rules *r = &b->rules[b->rules_count++];

    r->object = o;
    r->spec = o->spec;
    r->group = compile_visibility(b, o, b->ns);
    r->hosts = ARENA_ARRAY(&b->tmp, r->spec->hosts_count + 1, struct str);
    for (size_t k = 0; k < r->spec->hosts_count; k++)
        r->hosts[k] = model_fqdn(&b->tmp, r->spec->hosts[k], o->meta.ns, b->c->domain);
    r->is_for_mesh = is_for_mesh(b, r);
    compile_expand(b, r);
    r->digest = o->digest;
    for (size_t i = 0; i < r->http_count && r->digest; i++) {
        const struct object *from = r->http[i].from;

        if (from != o)
            r->digest = from->digest ? r->digest * 31 + from->digest : 0;
    }
}

/* Client workloads that a rule is for: those of its own namespace that the selector matches. */
static bool selects_caller(const struct compiler *b, const struct object *o,
                           const struct destination_rule *dr)
{
    if (destination_rule_backend_port(o).n > 0) /* see backend_tls.h */
        return false;
    return !dr->workload_selector ||
           (str_eq(o->meta.ns, b->ns) && labels_match(b->labels, &dr->workload_selector->labels));
}

static void find_rules(struct compiler *b)
{
    size_t n = b->c->object_count;

    b->rules = ARENA_ARRAY(&b->tmp, n + 1, struct rules);
    b->policies = ARENA_ARRAY(&b->tmp, n + 1, struct policy_rule);
    b->gateways = ARENA_ARRAY(&b->tmp, n + 1, struct object *);
    for (size_t i = 0; i < n; i++) {
        struct object *o = b->c->objects[i];

        if (o->meta.kind->id == KIND_VIRTUAL_SERVICE) {
            add_virtual_service(b, o);
        } else if (o->meta.kind->id == KIND_GATEWAY) {
            b->gateways[b->gateway_count++] = o;
            b->has_auto_passthrough |= gateway_has_auto_passthrough(o->spec);
        } else if (o->meta.kind->id == KIND_TELEMETRY || o->meta.kind->id == KIND_PROXY_CONFIG) {
            object_list_add(&b->observing, &b->tmp, o);
        } else if (o->meta.kind->id == KIND_DESTINATION_RULE && selects_caller(b, o, o->spec)) {
            struct policy_rule *p = &b->policies[b->policy_count++];

            p->object = o;
            p->spec = o->spec;
            p->host = model_fqdn(&b->tmp, p->spec->host, o->meta.ns, b->c->domain);
        }
    }
    index_rules(b);
    qsort(b->policies, b->policy_count, sizeof(struct policy_rule), compare_policies);
    for (size_t i = b->policy_count; i > 0; i--) {
        struct policy_rule *p = &b->policies[i - 1];

        b->has_wild_policies = b->has_wild_policies || str_has(p->host, '*');
        p->next = map_get(&b->policies_by_host, p->host);
        map_put(&b->policies_by_host, p->host, p);
    }
    compile_modules_begin(b);
    qsort(b->gateways, b->gateway_count, sizeof(struct object *), object_compare_age);
}

static struct object **list_kind(struct compiler *b, enum kind_id kind, size_t *count)
{
    struct object_list list = {0};

    for (size_t i = 0; i < b->documents.count; i++) {
        if (b->documents.items[i]->meta.kind->id == kind)
            object_list_add(&list, &b->tmp, b->documents.items[i]);
    }
    if (list.count > 1)
        qsort(list.items, list.count, sizeof(struct object *), object_compare_age);
    *count = list.count;
    return list.items;
}

/* The policies of all names of a port count, and those of its successor. */
static void choose_documents(struct compiler *b, const struct local_service *s)
{
    const struct shared_port own = shared_port_of(b, s), next = shared_port_of(b, s->successor);
    const struct local_service **names =
        ARENA_ARRAY(&b->tmp, own.count + next.count, const struct local_service *);

    for (size_t i = 0; i < own.count + next.count; i++)
        names[i] = i < own.count ? own.names[i] : next.names[i - own.count];
    b->documents = candidates_for(&b->candidates, names, own.count + next.count, &b->tmp);
    inputs_begin(&b->inputs, "names", STR_NONE);
    for (size_t i = 0; i < own.count + next.count; i++)
        inputs_number(&b->inputs, model_service_digest(names[i]));
    b->service_digest = inputs_end(&b->inputs);
    for (size_t i = 0; i < b->documents.count; i++)
        inputs_digest(&b->inputs, b->documents.items[i]->digest);
    b->documents_digest = inputs_end(&b->inputs);
    b->limits = list_kind(b, KIND_RATE_LIMIT, &b->limit_count);
    b->authorizations = list_kind(b, KIND_AUTHORIZATION_POLICY, &b->authorization_count);
    b->authentications = list_kind(b, KIND_REQUEST_AUTHENTICATION, &b->authentication_count);
}

/* The one VirtualService of a host for mesh callers: the most specific host, then the order of
 * index_rules. */
static void find_trusted_hosts(struct compiler *b)
{
    const struct catalog *c = b->c;
    const struct root_documents d = {c->objects, c->object_count, c->root_namespace, c->domain};

    if (root_trust_has_floor(&d, b->ns))
        root_trust_list_hosts(&d, &b->tmp, &b->trusted_hosts);
}

bool compile_is_trusted_host(const struct compiler *b, struct str fqdn, struct str ns)
{
    const struct trusted_host *h = map_get(&b->trusted_hosts, fqdn);

    return h && !str_eq(ns, h->ns) && !str_eq(ns, b->c->root_namespace);
}

static const struct host_rules *best_rules(const struct compiler *b, struct str fqdn)
{
    const struct host_rules *best = map_get(&b->exact_rules, fqdn);
    struct host_wildcards above = {.host = fqdn};
    struct str wildcard;

    while (!best && b->wild_rules.count > 0 && host_wildcards_next(&above, &wildcard))
        best = map_get(&b->wild_rules, wildcard);
    return best;
}

const struct host_rules *compile_rules_for(struct compiler *b, struct str fqdn)
{
    struct host_rules *usable = NULL, **end = &usable;

    reuse_read(b->reuse, FACT_RULES, fqdn);
    reuse_read(b->reuse, FACT_RULES, STR("*"));
    for (const struct host_rules *h = best_rules(b, fqdn); h; h = h->next) {
        const struct object *o = h->rules->object;

        if (compile_is_trusted_host(b, fqdn, o->meta.ns) && compile_visibility(b, o, b->c->root_namespace) < 0)
            continue;
        *end = new_host_rules(b, h->rules);
        end = &(*end)->next;
    }
    return usable;
}

/* ---- names of services ---- */

/* Every name that callers of this agent may use: those of Kubernetes, of which NAME alone is for callers of the same namespace, and weft's
 * own short domain. */
void for_each_hostname(struct compiler *b, const struct service *s, compile_form_fn *fn, void *arg)
{
    struct arena *a = &b->tmp;
    struct str fqdn = arena_lower(a, s->fqdn), name = arena_lower(a, s->name);
    struct str svc = CONCAT(a, name, STR("."), s->ns, STR(".svc"));

    fn(arg, fqdn);
    if (!str_eq(fqdn, CONCAT(a, svc, STR("."), b->c->domain)))
        return; /* a ServiceEntry's host has no other names */
    fn(arg, svc);
    fn(arg, str_sub(svc, 0, svc.n - 4));
    fn(arg, CONCAT(a, name, STR("."), s->ns, STR(".mesh")));
    if (map_get(&b->mesh_names, s->name) == s)
        fn(arg, CONCAT(a, name, STR(".mesh")));
    if (str_eq(s->ns, b->ns))
        fn(arg, name);
}

/* The virtual addresses, then those of documents. */
size_t compile_service_addresses(struct compiler *b, const struct service *s, struct addr **out)
{
    struct addr *list = ARENA_ARRAY(&b->tmp, s->address_count + 2, struct addr);
    size_t n = 0;

    if (s->vip4.family)
        list[n++] = s->vip4;
    if (s->vip6.family)
        list[n++] = s->vip6;
    for (size_t i = 0; i < s->address_count; i++)
        list[n++] = s->addresses[i];
    *out = list;
    return n;
}

/* ---- the whole ---- */

/* Calls wait for the first answer, as for a subscription, where nothing else of the service is known. */
static void find_awaited(struct compiler *b)
{
    const struct map *names = b->self->name_addresses;

    for (size_t pass = 0; names && pass < 2; pass++) {
        for (size_t i = 0; i < b->c->workload_count; i++) {
            const struct workload *w = b->c->workloads[i];
            const struct name_addresses *found = w->dns_name.n ? map_get(names, w->dns_name) : NULL;
            bool is_awaited = found && found->is_awaited;

            if (pass == 0 && is_awaited)
                map_put(&b->awaited, w->service, b);
            else if (pass == 1 && !is_awaited)
                (void)map_del(&b->awaited, w->service); /* it may not be there */
        }
    }
}

void compile_begin(struct compiler *b, const struct catalog *c, const struct self *self, const struct local_service *as,
                   struct findings *f)
{
    *b = (struct compiler){.c = c, .self = self, .as = as, .f = f};
    inputs_init(&b->inputs);
    arena_init(&b->tmp);
    map_init(&b->by_fqdn);
    map_init(&b->mesh_names);
    map_init(&b->contested);
    map_init(&b->trusted_hosts);
    map_init(&b->unpacked);
    map_init(&b->exact_rules);
    map_init(&b->wild_rules);
    map_init(&b->policies_by_host);
    map_init(&b->tables);
    map_init(&b->listeners);
    map_init(&b->outbound);
    map_init(&b->any_address);
    map_init(&b->awaited);
    b->mesh = catalog_mesh_config(c);
    find_awaited(b);
    find_caller(b);
    find_trusted_hosts(b);
}

/* `otherwise`: where the document leaves it to us. */
static enum path_mode path_mode_of(const struct mesh_config *m, enum path_mode otherwise)
{
    static const enum path_mode modes[] = {
        [PATH_NORMALIZATION_DEFAULT] = PATH_BASE,
        [PATH_NORMALIZATION_NONE] = PATH_AS_IS,
        [PATH_NORMALIZATION_BASE] = PATH_BASE,
        [PATH_NORMALIZATION_MERGE_SLASHES] = PATH_MERGE,
        [PATH_NORMALIZATION_DECODE_AND_MERGE_SLASHES] = PATH_DECODE,
    };

    return mesh_config_has_default_paths(m) ? otherwise : modes[m->path_normalization->mode];
}

void compile_end(struct compiler *b)
{
    compile_modules_end(b);
    compile_drop_common_rules(b);
    host_index_done(&b->unserved);
    host_index_done(&b->seen_hosts);
    map_done(&b->by_fqdn);
    map_done(&b->mesh_names);
    map_done(&b->contested);
    map_done(&b->trusted_hosts);
    map_done(&b->unpacked);
    map_done(&b->exact_rules);
    map_done(&b->wild_rules);
    map_done(&b->policies_by_host);
    map_done(&b->tables);
    map_done(&b->listeners);
    map_done(&b->outbound);
    map_done(&b->any_address);
    map_done(&b->awaited);
    candidates_done(&b->candidates);
    scope_done(&b->scope);
    reuse_free(b->reuse);
    inputs_done(&b->inputs);
    arena_done(&b->tmp);
}

static void fill_root(struct compiler *b)
{
    struct snapshot *s = b->out;

    s->revision = b->c->revision;
    for (size_t i = 0; i < b->c->object_count; i++) {
        const struct object *o = b->c->objects[i];

        if (o->meta.kind->id == KIND_AUTHORIZATION_POLICY && authorization_is_dry_run(o))
            s->trials ^= o->digest;
    }
    s->epoch = arena_str(&s->arena, b->c->epoch);
    s->trust_domain = arena_str(&s->arena, b->c->trust_domain);
    s->node = arena_str(&s->arena, b->self->host);
    s->address = b->self->address;
    s->default_identity = arena_str(&s->arena, b->identity);
    s->gateway_identities = arena_str(&s->arena, b->c->gateway_identities);
    s->path_mode = path_mode_of(b->mesh, PATH_BASE);
    s->gateway_path_mode = path_mode_of(b->mesh, PATH_MERGE);
    s->keeps_received_paths = mesh_config_has_default_paths(b->mesh);
    s->takes_direct_grpc = !b->self->is_standalone;
    if (b->mesh) {
        s->detection_ms = to_ms(b->mesh->protocol_detection_timeout_ns);
        compile_probes(b->mesh->tcp_keepalive, &s->probes);
    }
    compile_own_headers(b->mesh, s);
    compile_tls_rules(b->mesh, s);
    compile_telemetry(b);
    compile_tracing(b);
    if (!b->root)
        compile_own_labels(b);
}

/* For callers who speak as the service `as`, what they call alone; NULL: for all others, with what this host serves. Not sealed. */
static struct snapshot *build(const struct catalog *c, const struct self *self, const struct local_service *as,
                              const struct snapshot *root, const struct snapshot *previous,
                              struct findings *f)
{
    struct snapshot *out;
    struct compiler b;

    compile_begin(&b, c, self, as, f);
    b.root = root;
    compile_find_services(&b);
    find_rules(&b);
    compile_begin_reuse(&b, previous);
    b.out = out = snapshot_new();
    fill_root(&b);
    compile_directory(&b);
    if (!self->is_uncaptured) {
        compile_outbound(&b);
        compile_members(&b);
    }
    compile_clusters(&b);
    compile_unknown(&b);
    compile_any_addresses(&b);
    if (!as)
        candidates_init(&b.candidates, c);
    for (size_t i = 0; !as && i < self->service_count; i++) {
        choose_documents(&b, &self->services[i]);
        if (!self->services[i].is_gateway)
            compile_inbound(&b, &self->services[i]);
        else if (!self->services[i].calls.is_set) /* else it only calls */
            compile_gateway(&b, &self->services[i]);
    }
    compile_explicit_listeners(&b);
    compile_egress(&b);
    compile_outbound_end(&b);
    compile_modules_outbound(&b);
    compile_tables_end(&b);
    compile_end(&b);
    return out;
}

static bool is_told(const struct findings *f, const struct finding *x)
{
    for (const struct finding *y = f->first; y; y = y->next) {
        if (str_eq(x->detail, y->detail) && str_eq(x->object, y->object))
            return true;
    }
    return false;
}

/* Of several instances of a service on this host one is enough. */
static bool has_callers(const struct self *self, size_t i)
{
    const struct local_service *s = &self->services[i];

    for (size_t k = 0; k < i; k++) {
        const struct caller_key *a = &self->services[k].calls, *b = &s->calls;

        if (str_eq(self->services[k].key, s->key) && a->has_user == b->has_user && a->user == b->user && str_eq(a->unit, b->unit) &&
            a->container_count == 0 && b->container_count == 0)
            return false;
    }
    return s->calls.is_set;
}

/* Most callers keep their place. */
static const struct snapshot *former_rules(const struct snapshot *previous, size_t place, struct str service)
{
    for (size_t i = 0; previous && i < previous->caller_count; i++) {
        const struct caller_rules *one = &previous->callers[(place + i) % previous->caller_count];

        if (str_eq(one->service, service))
            return one->rules;
    }
    return NULL;
}

static void add_caller(struct snapshot *out, const struct catalog *c, const struct self *self,
                       const struct local_service *as, const struct snapshot *previous, struct findings *f)
{
    const struct str service = as->key.n ? as->key : STR("people");
    struct findings more;

    findings_init(&more, f->arena);
    snapshot_add_caller(out, previous, service, &as->calls,
                        build(c, self, as, out, former_rules(previous, out->caller_count, service), &more));
    for (const struct finding *x = more.first; x; x = x->next) {
        if (!is_told(f, x))
            findings_take(f, x);
    }
}

/* Rules go by who calls: services whose callers are known have theirs beside those of everybody else. */
static void add_callers(struct snapshot *out, const struct catalog *c, const struct self *self, const struct snapshot *previous,
                        struct findings *f)
{
    for (size_t i = 0; i < self->service_count; i++) {
        if (has_callers(self, i))
            add_caller(out, c, self, &self->services[i], previous, f);
    }
}

int compile_people(struct snapshot *s, const struct catalog *c, const struct self *self,
                   const struct snapshot *previous, bool with_rules, struct findings *f)
{
    const struct local_service host = {.ns = model_caller(self->services, self->service_count, self->ns).ns,
                                       .name = self->host,
                                       .identity = self->identity,
                                       .is_gateway = true}; /* it serves nothing */
    const size_t errors = f->errors;

    s->sets_people_apart = true;
    s->has_people_rules = with_rules;
    compile_add_own_labels(s, &host, self->network);
    if (with_rules)
        add_caller(s, c, self, &host, previous, f);
    return f->errors > errors ? -1 : 0;
}

struct snapshot *compile(const struct catalog *c, const struct self *self,
                         const struct snapshot *previous, struct findings *f)
{
    size_t errors = f->errors;
    struct snapshot *out = build(c, self, NULL, NULL, previous, f);

    if (f->errors > errors)
        return snapshot_unref(out);
    snapshot_seal(out, previous);
    add_callers(out, c, self, previous, f);
    return f->errors > errors ? snapshot_unref(out) : out;
}
