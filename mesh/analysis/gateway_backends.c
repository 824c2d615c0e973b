#include "mesh/analysis/gateway_backends.h"

#include "mesh/analysis/parts.h"
#include "mesh/catalog/catalog.h"
#include "mesh/kinds/peer_authentication.h"
#include "mesh/kinds/service_entry.h"
#include "mesh/kinds/site.h"
#include "mesh/snapshot/snapshot.h"

struct search {
    struct world *w;
    const struct backend_query *q;
    struct known_service service;
    struct open_backend *first;
    const struct open_host *hosts; /* of all workloads, also of the closed ones */
};

static const struct open_host *add_host(struct world *w, struct str name,
                                        const struct open_host *rest)
{
    struct open_host *host = ARENA_NEW(&w->scratch, struct open_host);

    *host = (struct open_host){name, rest};
    return host;
}

static void add_policies(struct world *w, struct str ns, const struct label *l,
                         struct object_list *to)
{
    const struct multimap_list found =
        index_selecting(w->index, KIND_PEER_AUTHENTICATION, ns, l, &w->scratch);

    for (size_t i = 0; i < found.count; i++)
        object_list_add(to, &w->scratch, found.items[i]);
}

static struct mtls_choice mode_at(const struct search *x, const struct known_workload *k,
                                  uint16_t port)
{
    struct local_service s = {.ns = k->ns, .labels = k->labels};
    struct object_list policies = {0};

    if (k->is_on_loopback && !x->q->needs_policy)
        s.app = (struct addr){.family = 4, .ip = {127, 0, 0, 1}};
    add_policies(x->w, x->w->root_namespace, NULL, &policies);
    add_policies(x->w, k->ns, NULL, &policies);
    for (size_t i = 0; i < k->labels.count; i++)
        add_policies(x->w, k->ns, &k->labels.items[i], &policies);
    return catalog_service_mtls(policies.items, policies.count, x->w->root_namespace, &s, port);
}

/* Return the port of the workload to which a port of the service leads. */
static uint16_t target_of(const struct known_workload *k, const struct service_port *p)
{
    for (size_t i = 0; i < k->port_count; i++) {
        if (k->ports[i].number == p->number)
            return k->ports[i].target_port;
    }
    return p->target_port ? p->target_port : p->number;
}

/* Return the item for the workloads of this selector. A new one describes `k`. */
static struct open_backend *item_for(struct search *x, const struct known_workload *k,
                                     const struct labels *selector)
{
    struct open_backend *b = x->first;

    while (b && !(str_eq(b->ns, k->ns) && b->selector.count == selector->count &&
                  labels_match(&b->selector, selector)))
        b = b->next;
    if (b)
        return b;
    b = ARENA_NEW(&x->w->scratch, struct open_backend);
    *b = (struct open_backend){.ns = k->ns,
                               .service = k->name,
                               .selector = *selector,
                               .host = k->host,
                               .is_on_loopback = k->is_on_loopback,
                               .next = x->first};
    x->first = b;
    return b;
}

static void examine_port(struct search *x, const struct known_workload *k,
                         const struct labels *selector, uint16_t port)
{
    const struct mtls_choice c = mode_at(x, k, port);
    const struct peer_authentication *by = c.by ? c.by->spec : NULL;
    struct open_backend *b;

    if (c.mode == MTLS_STRICT)
        return;
    b = item_for(x, k, selector);
    if (!b->hosts) {
        b->port = port;
        b->allowed_by = by && by->selector.labels.count ? c.by : NULL;
    }
    b->hosts = add_host(x->w, k->host, b->hosts);
}

static void examine(struct search *x, const struct known_workload *k, const struct labels *selector)
{
    const struct known_service *s = &x->service;

    if (k->host.n)
        x->hosts = add_host(x->w, k->host, x->hosts);
    if (s->port_count == 0)
        examine_port(x, k, selector, (uint16_t)x->q->port);
    for (const struct service_port *p = s->ports; p && p < s->ports + s->port_count; p++) {
        if (x->q->port == 0 || p->number == x->q->port)
            examine_port(x, k, selector, target_of(k, p));
    }
}

static struct labels app_selector(struct world *w, struct str app)
{
    struct label *l = ARENA_NEW(&w->scratch, struct label);

    *l = (struct label){STR("app"), app};
    return (struct labels){l, 1};
}

/* Examine the workloads that register the name, if it has the form NAME.NAMESPACE.svc.DOMAIN. */
static void examine_registered(struct search *x)
{
    struct workload_query q = {.roles = ROLE_OF_SERVICE};
    struct str rest = x->service.fqdn;
    struct labels selector = {0};
    struct selection all;

    if (!str_cut(&rest, '.', &q.name) || !str_cut(&rest, '.', &q.ns) ||
        !str_eq(world_fqdn(x->w, q.name, q.ns), x->service.fqdn))
        return;
    all = workloads_select(x->w, q);
    for (const struct known_workload *k; (k = selection_next(&all));) {
        const struct str app = labels_get(&k->labels, STR("app"));

        selector = app_selector(x->w, app.n ? app : q.name);
        examine(x, k, &selector);
    }
    if (selector.count > 0)
        return;
    selector = app_selector(x->w, q.name);
    examine(x, &(struct known_workload){.ns = q.ns, .name = q.name, .labels = selector}, &selector);
}

/* Examine the workloads that a Service or ServiceEntry selects. */
static void examine_selected(struct search *x, const struct object *o,
                             const struct labels *selector)
{
    struct workload_query q = {.roles = ROLES_ALL, .ns = o->meta.ns, .labels = selector};
    struct selection all = workloads_select(x->w, q);
    bool has_any = false;

    for (const struct known_workload *k; (k = selection_next(&all)); has_any = true) {
        if (k->role == ROLE_OF_SERVICE)
            examine(x, k, selector);
    }
    if (!has_any)
        examine(x, &(struct known_workload){.ns = q.ns, .name = o->meta.name, .labels = *selector},
                selector);
}

static struct known_service service_of(struct world *w, const struct backend_query *q)
{
    return services_find(w, arena_lower(&w->scratch, world_fqdn(w, q->host, q->ns)), q->ns);
}

static struct search search_workloads(struct world *w, const struct backend_query *q)
{
    struct search x = {w, q, service_of(w, q), NULL, NULL};
    const struct object_list *documents = &x.service.documents;

    if (!workloads_are_known(w) || world_is_partial(w))
        return x;
    if (x.service.is_registered || documents->count == 0)
        examine_registered(&x);
    for (size_t i = 0; i < documents->count; i++) {
        const struct labels *selector = catalog_service_selector(documents->items[i]);

        if (selector)
            examine_selected(&x, documents->items[i], selector);
    }
    return x;
}

const struct open_backend *gateway_backends_find_open(struct world *w,
                                                      const struct backend_query *q)
{
    return search_workloads(w, q).first;
}

/* Return the port of a site's own ServiceEntry for localhost, or 0. */
static uint32_t local_port_of(const struct known_service *s)
{
    const struct object *o = s->documents.count == 1 ? s->documents.items[0] : NULL;
    const struct service_entry *e = o && o->meta.kind->id == KIND_SERVICE_ENTRY ? o->spec : NULL;
    struct addr ip;

    return e && e->endpoints_count > 0 && e->ports_count > 0 &&
                   addr_parse_ip(e->endpoints[0].address, &ip) && addr_is_loopback(&ip)
               ? e->ports[0].number
               : 0;
}

static void examine_host(struct search *x, struct str host, uint32_t port)
{
    struct selection all =
        workloads_select(x->w, (struct workload_query){.roles = ROLE_OF_SERVICE, .host = host});

    for (const struct known_workload *k; (k = selection_next(&all));) {
        const struct str app = labels_get(&k->labels, STR("app"));

        for (size_t i = 0; i < k->port_count; i++) {
            struct labels selector;

            if (k->ports[i].target_port != port)
                continue;
            selector = app_selector(x->w, app.n ? app : k->name);
            examine_port(x, k, &selector, k->ports[i].target_port);
        }
    }
}

const struct open_backend *gateway_backends_find_local(struct world *w,
                                                       const struct backend_query *q,
                                                       const struct object *gateway)
{
    struct search x = {w, q, service_of(w, q), NULL, NULL};
    const uint32_t port = world_is_partial(w) ? 0 : local_port_of(&x.service);
    const struct gateway *g = gateway->spec;
    struct selection all;

    if (port == 0)
        return NULL;
    all = workloads_select(
        w, (struct workload_query){.roles = ROLE_OF_GATEWAY, .labels = &g->selector});
    for (const struct known_workload *k; (k = selection_next(&all));) {
        if (k->host.n > 0 && gateway_reaches(gateway, k->ns))
            examine_host(&x, k->host, port);
    }
    return x.first;
}

const struct open_host *gateway_backends_list_hosts(struct world *w, const struct backend_query *q)
{
    return search_workloads(w, q).hosts;
}

/* Does the document add addresses of its own to a registered service? */
static bool adds_endpoints(const struct object *o)
{
    const struct service_entry *e = o->spec;

    return o->meta.kind->id == KIND_SERVICE_ENTRY && service_entry_adds(e) &&
           e->endpoints_count > 0;
}

bool gateway_backends_is_outside(struct world *w, const struct backend_query *q)
{
    const struct known_service s = service_of(w, q);

    for (size_t i = 0; i < s.documents.count; i++) {
        const struct object *o = s.documents.items[i];
        const struct workload_query entries = {
            .roles = ROLE_OF_ENTRY, .ns = o->meta.ns, .labels = catalog_service_selector(o)};

        if (entries.labels ? workloads_first(w, entries) != NULL
                           : !s.is_registered || adds_endpoints(o))
            return true;
    }
    return false;
}

struct str gateway_backends_place(struct world *w, const struct open_backend *b)
{
    return b->host.n
               ? arena_printf(&w->scratch, "port %u of the host %.*s", b->port, STR_ARG(b->host))
               : arena_printf(&w->scratch, "a future instance of %.*s", STR_ARG(b->service));
}

struct str gateway_backends_remedy(struct world *w, const struct open_backend *b)
{
    const struct str app = labels_get(&b->selector, STR("app"));

    if (b->allowed_by)
        return arena_printf(&w->scratch, "%.*s must be STRICT there",
                            STR_ARG(object_label(&w->scratch, &b->allowed_by->meta)));
    if (str_eq(b->ns, w->root_namespace))
        return STR("require mutual TLS in the whole mesh with: weft secure");
    return arena_printf(&w->scratch, "require mutual TLS with: weft secure %.*s -n %.*s",
                        STR_ARG(app.n ? app : b->service), STR_ARG(b->ns));
}
