#include "cmd/modules/traffic/server/incidents/change_relevance.h"

#include "cmd/modules/gateway_api/kinds/gateway_api.h"
#include "mesh/catalog/catalog.h"
#include "mesh/document/decode.h"
#include "mesh/kinds/destination_rule.h"
#include "mesh/kinds/gateway.h"
#include "mesh/kinds/kinds.h"
#include "mesh/kinds/peer_authentication.h"
#include "mesh/kinds/service_entry.h"
#include "mesh/kinds/sidecar.h"
#include "mesh/kinds/virtual_service.h"
#include "mesh/schema/expected_traffic.h"
#include "proxy/wire/http.h"

struct relevant_host {
    struct str fqdn;
    bool is_callee;
    struct relevant_host *next;
};

/* a gateway that is a caller, or is the subject of the finding */
enum role { SERVES = 1, CALLS = 2, FRONTS = 4 };

struct relevant_workload {
    struct local_service workload;
    unsigned role;
    struct relevant_workload *next;
};

/* ---- who is concerned ---- */

static struct str fqdn_of(const struct relevance *c, const struct party *p)
{
    if (p->kind == PARTY_UNKNOWN)
        return http_host_only(p->name);
    if (p->kind == PARTY_EXTERNAL)
        return p->name;
    return model_fqdn(c->arena, p->name, p->ns, c->catalog->domain);
}

static void add_host(struct relevance *c, struct str fqdn, bool is_callee)
{
    struct relevant_host *h = ARENA_NEW(c->arena, struct relevant_host);

    *h = (struct relevant_host){fqdn, is_callee, c->hosts};
    c->hosts = h;
}

static void add_workload(struct relevance *c, const struct local_service *workload, unsigned role)
{
    struct relevant_workload *w = ARENA_NEW(c->arena, struct relevant_workload);

    *w = (struct relevant_workload){*workload, workload->is_gateway ? FRONTS : role, c->workloads};
    c->workloads = w;
}

void relevance_init(struct relevance *c, const struct catalog *all, const struct party *service,
                    struct arena *a)
{
    struct str name = service->name;

    *c = (struct relevance){.catalog = all, .arena = a, .service = *service};
    add_host(c, fqdn_of(c, service), false);
    /* "web.shop:9999" is a port that a service lacks. */
    if (service->kind == PARTY_UNKNOWN && str_has(name, ':'))
        add_host(
            c,
            arena_printf(a, "%.*s.svc.%.*s", STR_ARG(http_host_only(name)), STR_ARG(all->domain)),
            false);
}

void relevance_offer(struct relevance *c, const struct local_service *workload)
{
    const struct service *s = map_get(&c->catalog->services_by_fqdn, fqdn_of(c, &c->service));
    bool serves = str_eq(workload->name, c->service.name);

    for (size_t i = 0; s && !serves && i < s->workload_count; i++)
        serves = str_eq(s->workloads[i]->name, workload->name);
    if (serves && str_eq(workload->ns, c->service.ns))
        add_workload(c, workload, SERVES);
}

void relevance_add_caller(struct relevance *c, const struct local_service *workload)
{
    add_workload(c, workload, CALLS);
}

void relevance_add_host(struct relevance *c, const struct party *callee)
{
    if (callee->kind != PARTY_UNKNOWN || !str_eq(callee->name, STR(PARTY_NO_SERVICE)))
        add_host(c, fqdn_of(c, callee), true);
}

/* Is the finding about what a gateway does before it has chosen a service? */
static bool is_about_gateway(const struct relevance *c)
{
    return c->service.kind == PARTY_GATEWAY ||
           (c->service.kind == PARTY_UNKNOWN && str_eq(c->service.name, STR(PARTY_NO_SERVICE)));
}

static bool has_role(const struct relevance *c, unsigned roles)
{
    for (const struct relevant_workload *w = c->workloads; w; w = w->next) {
        if (w->role & roles)
            return true;
    }
    return false;
}

/* Return the relevant host that `host` refers to in a document in `ns`, or NULL. The service itself
 * takes precedence over its callees. */
static const struct relevant_host *find_host(const struct relevance *c, struct str host,
                                             struct str ns)
{
    struct str pattern = model_fqdn(c->arena, host, ns, c->catalog->domain);
    const struct relevant_host *found = NULL;

    for (const struct relevant_host *h = c->hosts; h; h = h->next) {
        if (match_host(pattern, h->fqdn) && (!found || !h->is_callee))
            found = h;
    }
    return found;
}

/* Does a document in `ns` select a workload that has one of the roles? `labels` may be NULL. */
static bool selects(const struct relevance *c, struct str ns, const struct labels *labels,
                    unsigned roles)
{
    for (const struct relevant_workload *w = c->workloads; w; w = w->next) {
        if ((w->role & roles) &&
            (str_eq(ns, w->workload.ns) || str_eq(ns, c->catalog->root_namespace)) &&
            (!labels || labels_match(&w->workload.labels, labels)))
            return true;
    }
    return false;
}

/* ---- the kinds of documents ---- */

static bool routes_to(const struct relevance *c, const struct rule_destination *route, size_t count,
                      struct str ns)
{
    for (size_t i = 0; i < count; i++) {
        const struct relevant_host *h = find_host(c, route[i].destination.host, ns);

        if (h && (!h->is_callee || is_about_gateway(c)))
            return true;
    }
    return false;
}

static bool leads_to_service(const struct relevance *c, const struct object *o)
{
    const struct virtual_service *vs = o->spec;
    bool leads = false;

    for (size_t i = 0; i < vs->http_count; i++)
        leads = leads || routes_to(c, vs->http[i].route, vs->http[i].route_count, o->meta.ns);
    for (size_t i = 0; i < vs->tls_count; i++)
        leads = leads || routes_to(c, vs->tls[i].route, vs->tls[i].route_count, o->meta.ns);
    for (size_t i = 0; i < vs->tcp_count; i++)
        leads = leads || routes_to(c, vs->tcp[i].route, vs->tcp[i].route_count, o->meta.ns);
    return leads;
}

static bool is_for_gateways(const struct virtual_service *vs)
{
    for (size_t i = 0; i < vs->gateways_count; i++) {
        if (!str_eq(vs->gateways[i], STR("mesh")))
            return true;
    }
    return false;
}

static bool concerns_routes(const struct relevance *c, const struct object *o)
{
    const struct virtual_service *vs = o->spec;

    if (vs->hosts_count == 0) /* a delegate */
        return leads_to_service(c, o);
    if (is_for_gateways(vs) && has_role(c, FRONTS) &&
        (is_about_gateway(c) || leads_to_service(c, o)))
        return true;
    if (!virtual_service_is_for_mesh(vs) || is_about_gateway(c))
        return false;
    for (size_t i = 0; i < vs->hosts_count; i++) {
        const struct relevant_host *h = find_host(c, vs->hosts[i], o->meta.ns);

        if (h && (h->is_callee || has_role(c, CALLS)))
            return true;
    }
    return has_role(c, CALLS) && leads_to_service(c, o);
}

static bool concerns_gateway(const struct relevance *c, const struct object *o)
{
    const struct catalog *all = c->catalog;
    const struct gateway *g = o->spec;
    struct str own =
        arena_printf(c->arena, "%.*s/%.*s", STR_ARG(o->meta.ns), STR_ARG(o->meta.name));
    bool is_selected = false;

    for (const struct relevant_workload *w = c->workloads; w; w = w->next)
        is_selected |= w->role == FRONTS && labels_match(&w->workload.labels, &g->selector);
    if (!is_selected || is_about_gateway(c))
        return is_selected;
    for (size_t i = 0; i < all->object_count; i++) {
        const struct object *rule = all->objects[i];
        const struct virtual_service *vs = rule->spec;

        for (size_t k = 0; rule->meta.kind->id == KIND_VIRTUAL_SERVICE && k < vs->gateways_count;
             k++) {
            if (str_eq(model_gateway_ref(c->arena, vs->gateways[k], rule->meta.ns), own) &&
                leads_to_service(c, rule))
                return true;
        }
    }
    return false;
}

/* Does a Service or a ServiceEntry describe a concerned host? */
static bool describes_host(const struct relevance *c, const struct object *o)
{
    const struct service_entry *entry = o->spec;

    if (o->meta.kind->id == KIND_SERVICE)
        return find_host(c, o->meta.name, o->meta.ns) != NULL;
    for (size_t i = 0; i < entry->hosts_count; i++) {
        if (find_host(c, entry->hosts[i], o->meta.ns))
            return true;
    }
    for (size_t i = 0; i < entry->addresses_count; i++) {
        if (str_starts(entry->addresses[i], fqdn_of(c, &c->service)))
            return true;
    }
    return false;
}

static bool is_endpoint(const struct relevance *c, const struct object *o)
{
    const struct workload_entry *entry = o->spec;

    for (size_t i = 0; i < c->catalog->object_count; i++) {
        const struct object *service = c->catalog->objects[i];
        const struct labels *selector = catalog_service_selector(service);

        if (selector && selector->count > 0 && str_eq(service->meta.ns, o->meta.ns) &&
            labels_match(&entry->labels, selector) && describes_host(c, service))
            return true;
    }
    return false;
}

static bool concerns_policy(const struct relevance *c, const struct object *o, unsigned roles)
{
    const struct policy_target *target = catalog_policy_target(o);

    for (const struct relevant_workload *w = c->workloads; target && w; w = w->next) {
        if ((w->role & roles) && catalog_is_for(c->catalog, o->meta.ns, target, &w->workload))
            return true;
    }
    return false;
}

static bool concerns_rule(const struct relevance *c, const struct object *o)
{
    const struct destination_rule *rule = o->spec;

    return !is_about_gateway(c) && find_host(c, rule->host, o->meta.ns) &&
           (!rule->workload_selector ||
            selects(c, o->meta.ns, &rule->workload_selector->labels, SERVES | CALLS | FRONTS));
}

static bool is_fronted_by(const struct relevance *c, struct str ns, struct str name)
{
    return selects(c, ns, &(struct labels){&(struct label){STR(GATEWAY_NAME_LABEL), name}, 1},
                   FRONTS);
}

static bool has_backend(const struct relevance *c, const struct object *o)
{
    const struct gwapi_route *r = o->spec;

    for (size_t i = 0; i < r->rules_count; i++) {
        for (size_t k = 0; k < r->rules[i].backends_count; k++) {
            const struct gwapi_backend *b = &r->rules[i].backends[k];

            if (routes_to(c, &(struct rule_destination){.destination.host = b->name}, 1,
                          b->ns.n ? b->ns : o->meta.ns))
                return true;
        }
    }
    return false;
}

/* As concerns_routes(), for a route of the Kubernetes Gateway API. */
static bool concerns_parents(const struct relevance *c, const struct object *o)
{
    const struct gwapi_route *r = o->spec;

    for (size_t i = 0; i < r->parents_count; i++) {
        const struct gwapi_parent *p = &r->parents[i];
        const struct str ns = p->ns.n ? p->ns : o->meta.ns;

        if (!gwapi_parent_is_service(p)) {
            if (is_fronted_by(c, ns, p->name) && (is_about_gateway(c) || has_backend(c, o)))
                return true;
        } else if (!is_about_gateway(c) &&
                   (find_host(c, p->name, ns) || (has_role(c, CALLS) && has_backend(c, o)))) {
            return true;
        }
    }
    return false;
}

static bool concerns(const struct relevance *c, const struct object *o)
{
    const struct peer_authentication *peer = o->spec;
    const struct sidecar *sidecar = o->spec;
    enum kind_id kind = o->meta.kind->id;

    if (!o->spec)
        return false;
    if (kind == KIND_VIRTUAL_SERVICE)
        return concerns_routes(c, o);
    if (kind_is_route(kind))
        return concerns_parents(c, o);
    if (kind == KIND_KUBERNETES_GATEWAY)
        return is_fronted_by(c, o->meta.ns, o->meta.name);
    if (kind == KIND_DESTINATION_RULE)
        return concerns_rule(c, o);
    if (kind == KIND_GATEWAY)
        return concerns_gateway(c, o);
    if (kind == KIND_SERVICE || kind == KIND_SERVICE_ENTRY)
        return !is_about_gateway(c) && describes_host(c, o);
    if (kind == KIND_WORKLOAD_ENTRY)
        return !is_about_gateway(c) && is_endpoint(c, o);
    if (kind == KIND_PEER_AUTHENTICATION)
        return selects(c, o->meta.ns, &peer->selector.labels, SERVES);
    if (kind == KIND_SIDECAR)
        return selects(c, o->meta.ns,
                       sidecar->workload_selector ? &sidecar->workload_selector->labels : NULL,
                       SERVES | CALLS);
    if (kind == KIND_TRAFFIC_EXTENSION || kind == KIND_WASM_PLUGIN || kind == KIND_PROXY_CONFIG)
        return concerns_policy(c, o, SERVES | CALLS | FRONTS);
    if (kind == KIND_MESH_CONFIG || kind == KIND_MESH_NETWORKS)
        return true;
    return kind != KIND_TELEMETRY && concerns_policy(c, o, SERVES | FRONTS);
}

/* ---- changes ---- */

/* Return the document of a stored text, or NULL. */
static const struct object *parse(const struct relevance *c, struct str json)
{
    struct object_list list = {0};
    struct findings f;

    findings_init(&f, c->arena);
    if (json.n == 0 || documents_parse(json, STR("revision"), SYNTAX_JSON, c->arena, &list, &f))
        return NULL;
    return list.count == 1 ? list.items[0] : NULL;
}

static bool changes_traffic(struct str annotation)
{
    size_t at;

    if (str_eq(annotation, STR(EXPECTED_ANNOTATION)) ||
        str_eq(annotation, STR(SUPPRESS_ANNOTATION)))
        return false;
    return str_starts(annotation, STR("weft/")) || str_find(annotation, STR("istio.io/"), &at);
}

/* Has `other` all annotations of `one` that have an effect? */
static bool has_annotations(const struct object *other, const struct object *one)
{
    for (size_t i = 0; i < one->meta.annotations.count; i++) {
        const struct label *l = &one->meta.annotations.items[i];

        if (changes_traffic(l->key) &&
            !str_eq(labels_get(&other->meta.annotations, l->key), l->value))
            return false;
    }
    return true;
}

static bool has_same_effect(const struct object *a, const struct object *b)
{
    const struct node *x = node_get(a->node, STR("spec")), *y = node_get(b->node, STR("spec"));

    return x && y && node_eq(x, y) && has_annotations(a, b) && has_annotations(b, a);
}

bool relevance_of_change(const struct relevance *c, struct str before, struct str after)
{
    const struct object *old = parse(c, before), *new = parse(c, after);

    if (old && new && has_same_effect(old, new))
        return false;
    return (old && concerns(c, old)) || (new && concerns(c, new));
}

/* True if a member whose key mentions a credential or a secret has the value `name` or
 * "NS/NAME". */
static bool names_credential(const struct node *n, bool is_reference, struct str name)
{
    struct str text = n->text, ns;
    size_t at;

    is_reference = is_reference || str_find(n->key, STR("redential"), &at) ||
                   str_find(n->key, STR("ecret"), &at) || str_ends(n->key, STR("ertificateRefs"));
    (void)str_cut(&text, '/', &ns); /* without one, the text stays whole */
    if (is_reference && str_eq(text, name))
        return true;
    for (const struct node *child = n->first; child; child = child->next) {
        if (names_credential(child, is_reference, name))
            return true;
    }
    return false;
}

bool relevance_uses_credential(const struct relevance *c, struct str json, struct str name)
{
    const struct object *o = parse(c, json);
    const bool is_gateway =
        o && (o->meta.kind->id == KIND_GATEWAY || o->meta.kind->id == KIND_KUBERNETES_GATEWAY);

    return o && o->node && names_credential(o->node, false, name) &&
           (!is_gateway || is_about_gateway(c)) && concerns(c, o);
}
