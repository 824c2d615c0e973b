#include "mesh/analysis/ports.h"

#include "mesh/analysis/relations.h"
#include "mesh/catalog/catalog.h"
#include "mesh/kinds/authorization_policy.h"
#include "mesh/kinds/gateway.h"
#include "mesh/kinds/sidecar.h"
#include "mesh/kinds/virtual_service.h"
#include "mesh/schema/container_port.h"
#include "mesh/snapshot/app_protocol.h"

#define LOOKUP_STEPS 64u /* a lookup in the index makes a key */

struct search {
    struct world *w;
    uint32_t port;
    bool is_thorough; /* it does not end at the first port that answers the question */
    bool has_non_http, may_know_callers;
    bool wants_route, has_route;             /* that leads requests from a gateway to a workload */
    const struct known_workload *undeclared; /* the first with a port without a protocol */
    uint16_t undeclared_port;
    struct port_survey found;
};

bool ports_has_sidecar_ingress(struct world *w, struct str ns)
{
    struct multimap_list list = index_in_namespace(w->index, KIND_SIDECAR, ns, &w->scratch);
    const struct object *o = pop_last(&list);

    while (o && ((const struct sidecar *)o->spec)->ingress_count == 0 && world_may_search(w, 1))
        o = pop_last(&list);
    return o != NULL;
}

static void add_port(struct search *x, const struct known_workload *k, const struct service_port *p)
{
    const uint16_t listens_on =
        container_port_named(&k->labels, p->target_port ? p->target_port : p->number);

    x->found.has_http |= app_protocol_of(p->protocol) != APP_TCP;
    x->has_non_http |= app_protocol_of(p->protocol) != APP_HTTP;
    x->found.is_listened_on |= listens_on == x->port;
    if (p->number == x->port && !x->found.leads_to)
        x->found.leads_to = listens_on;
    if (!x->found.example)
        x->found.example = listens_on;
}

/* A port that the workload has registered leads where the workload says. */
static void add_offered(struct search *x, const struct known_workload *k, const struct object *o)
{
    struct service_port p;

    for (size_t i = 0; catalog_offered_port(o, i, &p); i++) {
        for (size_t n = 0; n < k->port_count; n++) {
            if (k->ports[n].number == p.number && p.target_port == p.number)
                p.target_port = k->ports[n].target_port;
        }
        add_port(x, k, &p);
    }
}

static bool leads_from_gateway(struct world *w, const struct object *routes)
{
    const struct virtual_service *vs = routes->spec;

    return vs->gateways_count > (size_t)virtual_service_is_for_mesh(vs) &&
           world_routes_are_binding(w, routes) && world_may_search(w, vs->http_count) &&
           gateway_protections_forwards(vs);
}

static void find_route(struct search *x, struct str name, struct str ns)
{
    struct related found = {.arena = &x->w->scratch};

    if (!x->wants_route || x->has_route || !world_may_search(x->w, LOOKUP_STEPS))
        return;
    related_add(&found, x->w->index, RELATED_DESTINATION, world_fqdn(x->w, name, ns));
    for (size_t i = 0; i < found.list.count && !x->has_route; i++)
        x->has_route = leads_from_gateway(x->w, found.list.items[i]);
}

static void add_documents(struct search *x, const struct known_workload *k, enum kind_id kind)
{
    struct multimap_list list = index_in_namespace(x->w->index, kind, k->ns, &x->w->scratch);

    x->found.is_incomplete |= !world_may_search(x->w, list.count);
    for (const struct object *o; !x->found.is_incomplete && (o = pop_last(&list));) {
        const struct labels *selector = catalog_service_selector(o);

        if (!(selector && labels_match(&k->labels, selector)) &&
            !(kind == KIND_SERVICE && str_eq(o->meta.name, k->name)))
            continue;
        add_offered(x, k, o);
        if (kind == KIND_SERVICE)
            find_route(x, o->meta.name, k->ns);
    }
}

static void add_service(struct search *x, const struct known_workload *k)
{
    x->found.has_service = true;
    find_route(x, k->name, k->ns);
    x->found.is_incomplete |= k->port_count == 0;
    for (size_t i = 0; i < k->port_count; i++) {
        add_port(x, k, &k->ports[i]);
        if (!x->undeclared && app_protocol_of(k->ports[i].protocol) == APP_SNIFF) {
            x->undeclared = k;
            x->undeclared_port = container_port_named(&k->labels, k->ports[i].target_port);
        }
    }
    if (!x->is_thorough && (x->port ? x->found.is_listened_on : x->found.has_http))
        return; /* documents only add ports */
    x->found.is_incomplete = x->found.is_incomplete || !world_may_search(x->w, LOOKUP_STEPS);
    if (x->found.is_incomplete)
        return;
    add_documents(x, k, KIND_SERVICE);
    add_documents(x, k, KIND_SERVICE_ENTRY);
    x->found.is_incomplete |= ports_has_sidecar_ingress(x->w, k->ns);
}

static bool has_servers(struct world *w, const struct known_workload *k)
{
    struct multimap_list list = world_of_kind(w, KIND_GATEWAY);

    for (const struct object *o; (o = pop_last(&list)) && world_may_search(w, 1);) {
        if (gateway_reaches(o, k->ns) &&
            labels_match(&k->labels, &((const struct gateway *)o->spec)->selector))
            return true;
    }
    return false;
}

static bool may_know_callers(struct world *w, const struct known_workload *k)
{
    struct multimap_list list = world_of_kind(w, KIND_GATEWAY);

    for (const struct object *o; (o = pop_last(&list));) {
        const struct gateway *g = o->spec;

        if (!world_may_search(w, g->servers_count))
            return true;
        if (!gateway_reaches(o, k->ns) || !labels_match(&k->labels, &g->selector))
            continue;
        for (size_t i = 0; i < g->servers_count; i++) {
            const struct server_tls *t = g->servers[i].tls;

            if (t && t->mode != SERVER_TLS_SIMPLE && t->mode != SERVER_TLS_PASSTHROUGH)
                return true;
        }
    }
    return !has_servers(w, k);
}

static void add_gateway(struct search *x, const struct known_workload *k)
{
    x->found.has_gateway = x->found.has_http = true;
    if (x->is_thorough && !x->may_know_callers)
        x->may_know_callers = may_know_callers(x->w, k);
    if (x->port == 0 || x->found.is_listened_on)
        return;
    x->found.is_listened_on = gateways_opens(x->w, k, x->port);
    x->found.is_incomplete |= !x->found.is_listened_on && !has_servers(x->w, k);
}

static void add_workloads(struct search *x, struct workload_query q)
{
    struct selection s = workloads_select(x->w, q);

    for (const struct known_workload *k; (k = selection_next(&s));) {
        if (k->role == ROLE_OF_GATEWAY)
            add_gateway(x, k);
        else
            add_service(x, k);
    }
}

/* The gateways of the namespace stand for those of a Gateway, so no port of these is missed. */
static void add_target(struct search *x, struct str ns, const struct target_ref *t)
{
    struct workload_query q = {.roles = ROLE_OF_SERVICE, .ns = ns, .name = t->name};
    const struct object *service = world_find(x->w, KIND_SERVICE, ns, t->name);

    if (target_ref_is_gateway(t))
        q = (struct workload_query){.roles = ROLE_OF_GATEWAY, .ns = ns};
    if (target_ref_is_gateway(t) ? !world_find(x->w, KIND_KUBERNETES_GATEWAY, ns, t->name)
                                 : !str_eq(t->kind, STR("Service"))) {
        x->found.is_incomplete = true;
        return;
    }
    x->found.is_incomplete |= !workloads_first(x->w, q);
    add_workloads(x, q);
    if (q.roles == ROLE_OF_SERVICE && service && catalog_service_selector(service))
        add_workloads(x, (struct workload_query){.roles = ROLE_OF_SERVICE,
                                                 .ns = ns,
                                                 .labels = catalog_service_selector(service)});
}

static const struct target_ref *target_at(const struct object *o, size_t i)
{
    const struct policy_target *target = catalog_policy_target(o);

    return target ? policy_target_at(target, i) : NULL;
}

static struct search search(struct search x, const struct object *o)
{
    const struct target_ref *t;

    if (!target_at(o, 0))
        add_workloads(&x, selectors_query(x.w, o));
    for (size_t i = 0; (t = target_at(o, i)); i++)
        add_target(&x, o->meta.ns, t);
    return x;
}

struct port_survey ports_survey(struct world *w, const struct object *o, uint32_t port)
{
    return search((struct search){.w = w, .port = port}, o).found;
}

bool ports_are_of_http_services(struct world *w, const struct object *o)
{
    const struct search x = search((struct search){.w = w, .is_thorough = true}, o);

    return x.found.has_service && !x.found.has_gateway && !x.found.is_incomplete && !x.has_non_http;
}

bool ports_are_anonymous(struct world *w, const struct object *o)
{
    const struct port_survey s = ports_survey(w, o, 0);

    return s.has_gateway && !s.has_service && !s.is_incomplete &&
           !search((struct search){.w = w, .is_thorough = true}, o).may_know_callers;
}

bool ports_is_behind_gateway(struct world *w, const struct object *o)
{
    return !ports_survey(w, o, 0).has_gateway &&
           search((struct search){.w = w, .is_thorough = true, .wants_route = true}, o).has_route;
}

bool ports_is_aimed(const struct object *o)
{
    return index_selector_of(o)->labels.count > 0 || target_at(o, 0);
}

bool ports_lack(struct world *w, const struct object *o, uint32_t port)
{
    const struct port_survey s =
        ports_is_aimed(o) ? ports_survey(w, o, port) : (struct port_survey){0};

    return (s.has_service || s.has_gateway) && !s.is_listened_on && !s.is_incomplete;
}

bool ports_lack_http(const struct port_survey *s)
{
    return s->has_service && !s->has_http && !s->is_incomplete;
}

void ports_report(struct world *w, const struct check *c, const struct object *o,
                  const struct node *at, uint32_t port, bool is_unsafe)
{
    const struct port_survey s = ports_survey(w, o, port);
    struct finding *x = UNSAFE_IF(is_unsafe, c, FIND_WORKLOAD_PORT, at,
                                  "no selected workload listens on port %u", port);

    if (s.leads_to)
        x->hint = arena_printf(
            c->f->arena,
            "that is the port of the service; write %u, on which the application listens",
            s.leads_to);
    else if (s.example)
        x->hint = arena_printf(
            c->f->arena,
            "the application listens on %u; before a move, name both ports in one rule", s.example);
    else
        x->hint = STR("write a port of a Gateway, to which clients connect, such as 80 or 443; for "
                      "a new port, apply this together with its Gateway");
}

static void note_token(void *arg, enum attribute a, struct str value, const struct node *at)
{
    (void)value, (void)at;
    *(bool *)arg |= attribute_scope(a) == SCOPE_TOKEN;
}

/* A policy on tokens refuses TCP connections, and admits the requests that a gateway routes. */
static bool has_token_policy(struct world *w, const struct object *o)
{
    struct multimap_list list = world_of_kind(w, KIND_AUTHORIZATION_POLICY);
    const struct known_workload *k = workloads_first(w, selectors_query(w, o));
    bool has = false;

    for (const struct object *p; k && !has && (p = pop_last(&list));) {
        if (!world_may_search(w, 1))
            return true;
        if ((str_eq(p->meta.ns, k->ns) || str_eq(p->meta.ns, w->root_namespace)) &&
            labels_match(&k->labels, &index_selector_of(p)->labels))
            authorization_each_value(p->spec, note_token, &has);
    }
    return has;
}

void ports_check_http(struct world *w, const struct check *c, const struct object *o)
{
    const struct port_survey s =
        ports_is_aimed(o) ? ports_survey(w, o, 0) : (struct port_survey){0};

    if (ports_lack_http(&s) && (o->meta.kind->id == KIND_RATE_LIMIT || !has_token_policy(w, o)))
        UNSAFE(c, FIND_WORKLOAD_PORT, NULL,
               "the selected workloads have only TCP ports, so this sees no direct call to them")
            ->hint = STR("set protocol = http in the service's file in services.d");
}

void ports_check_declared(struct world *w, const struct check *c, const struct object *o)
{
    const struct search x = search((struct search){.w = w}, o);

    if (x.undeclared)
        WARN_AS(c, FIND_UNDECLARED_PROTOCOL, NULL,
                "port %u of %.*s/%.*s has no declared protocol, so connections that could hide "
                "a request, such as TLS for the application, are refused",
                x.undeclared_port, STR_ARG(x.undeclared->ns), STR_ARG(x.undeclared->name))
            ->hint = STR("set protocol in the service's file in services.d");
}
