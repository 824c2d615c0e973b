#include "cmd/modules/kubernetes/server/export_routes.h"

#include "cmd/modules/gateway_api/derive/nodes.h"
#include "cmd/modules/gateway_api/derive/references.h"
#include "cmd/server/api/routes/routes.h"
#include "cmd/server/auth/read_access.h"
#include "cmd/server/publish/publish.h"
#include "mesh/base/bounded.h"
#include "mesh/catalog/catalog.h"
#include "mesh/document/encode.h"

struct route_export {
    const struct derivation *d;
    const struct catalog *all;
    const struct map *exported;
    const struct object *route;
    struct node *hosts; /* of its exported parents */
    struct str missing; /* a backend that pods do not know */
    struct arena *a;
};

static void *copy_list(struct arena *a, const void *list, size_t count, size_t size)
{
    return count ? arena_copy(a, list, count * size) : NULL;
}

/* Has `weft convert --cluster` made the service? Its endpoints are then behind a gateway. */
static bool is_imported(const struct route_export *x, struct str host)
{
    const struct service *s = map_get(&x->all->services_by_fqdn, host);

    return s && s->workload_count > 0 && s->workloads[0]->host_id.n == 0 &&
           s->workloads[0]->is_mesh && s->workloads[0]->network.n > 0;
}

static void convert_backend(struct route_export *x, struct gwapi_backend *b)
{
    const struct str host = arena_lower(x->a, verdict_backend_host(x->d, x->route, b, x->a));

    if (b->weight > 0 && !map_get(x->exported, host) && !is_imported(x, host))
        x->missing = host;
    b->group = STR(GWAPI_ISTIO_GROUP);
    b->kind = STR("Hostname");
    b->name = host;
    b->ns = STR_NONE;
}

static void convert_rule(struct route_export *x, struct gwapi_rule *r)
{
    r->backends = copy_list(x->a, r->backends, r->backends_count, sizeof(*r->backends));
    r->filters = copy_list(x->a, r->filters, r->filters_count, sizeof(*r->filters));
    for (size_t i = 0; r->backends && i < r->backends_count; i++)
        convert_backend(x, &r->backends[i]);
    for (size_t i = 0; r->filters && i < r->filters_count; i++) {
        struct gwapi_filter *f = &r->filters[i];

        if (!f->mirror)
            continue;
        f->mirror = arena_copy(x->a, f->mirror, sizeof(*f->mirror));
        convert_backend(x, &f->mirror->backend);
    }
}

/* Return the parents that are exported. A Gateway is none. */
static struct node *convert_parents(const struct route_export *x)
{
    const struct gwapi_route *r = x->route->spec;
    struct node *list = node_new(x->a, NODE_LIST);

    for (size_t i = 0; i < r->parents_count; i++) {
        const struct gwapi_parent *p = &r->parents[i];
        const struct str *hosts = NULL;
        const size_t count =
            gwapi_parent_is_service(p) ? references_hosts(x->d, x->route, p, x->a, &hosts) : 0;

        for (size_t k = 0; k < count; k++) {
            const struct service *s = map_get(x->exported, hosts[k]);
            struct node *parent = s ? derived_map(x->a, list, NULL) : NULL;

            if (!parent)
                continue;
            derived_text(x->a, parent, "group", STR(GWAPI_ISTIO_GROUP));
            derived_text(x->a, parent, "kind", STR("ServiceEntry"));
            derived_text(x->a, parent, "name",
                         arena_printf(x->a, EXPORT_PREFIX "%.*s", STR_ARG(s->name)));
            if (!str_eq(s->ns, x->route->meta.ns))
                derived_text(x->a, parent, "namespace", s->ns);
            if (p->port)
                derived_number(x->a, parent, "port", p->port);
            derived_text(x->a, x->hosts, NULL, s->fqdn);
        }
    }
    return list;
}

static struct node *convert_route(struct route_export *x, struct node *parents)
{
    const struct object_meta *m = &x->route->meta;
    struct gwapi_route spec = *(const struct gwapi_route *)x->route->spec;
    struct label manager = {STR("app.kubernetes.io/managed-by"), STR("weft")};
    const struct object converted = {
        .meta = {.kind = m->kind,
                 .ns = m->ns,
                 .name = arena_printf(x->a, EXPORT_PREFIX "%.*s", STR_ARG(m->name)),
                 .labels = {&manager, 1}},
        .spec = &spec};
    struct node *root;

    spec.parents_count = 0;
    spec.hostnames_count = 0;
    spec.rules = copy_list(x->a, spec.rules, spec.rules_count, sizeof(*spec.rules));
    for (size_t i = 0; spec.rules && i < spec.rules_count; i++)
        convert_rule(x, &spec.rules[i]);
    if (m->kind->id == KIND_TLS_ROUTE) { /* Istio matches the server name with these */
        spec.hostnames = ARENA_ARRAY(x->a, parents->count, struct str);
        for (const struct node *n = x->hosts->first; n; n = n->next)
            NEXT_SLOT(spec.hostnames, spec.hostnames_count, parents->count) = n->text;
    }
    root = encode_object(&converted, x->a);
    if (!node_get(root, STR("spec")))
        derived_map(x->a, root, "spec");
    derived_add(node_get(root, STR("spec")), "parentRefs", parents);
    return root;
}

static void add_route(struct api_call *c, struct route_export *x, struct node *routes,
                      struct node *problems)
{
    const struct str label = object_label(x->a, &x->route->meta);
    struct node *parents = convert_parents(x), *root, *shown;

    if (parents->count == 0)
        return;
    root = convert_route(x, parents);
    shown = node_copy(x->a, root);
    if (!read_access_redact(&c->caller, shown) || !node_eq(shown, root))
        derived_text(x->a, problems, NULL,
                     arena_printf(x->a, "%.*s is left out: this credential may not read all of it",
                                  STR_ARG(label)));
    else if (x->missing.n > 0)
        derived_text(x->a, problems, NULL,
                     arena_printf(x->a, "%.*s is left out: its backend %.*s is not in this export",
                                  STR_ARG(label), STR_ARG(x->missing)));
    else
        node_append(routes, root);
}

void export_routes(struct api_call *c, const struct map *exported, struct str ns,
                   struct node *routes, struct node *problems)
{
    const struct derivation *d = publish_derivation(c->server->publish);
    const struct source *s;

    for (size_t i = 0; (s = derivation_source_at(d, i)); i++) {
        const struct object_meta *m = &s->object->meta;
        struct route_export x = {.d = d,
                                 .all = publish_catalog(c->server->publish),
                                 .exported = exported,
                                 .route = s->object,
                                 .hosts = node_new(&c->arena, NODE_LIST),
                                 .a = &c->arena};

        if (kind_is_route(m->kind->id) && (ns.n == 0 || str_eq(ns, m->ns)))
            add_route(c, &x, routes, problems);
    }
}
