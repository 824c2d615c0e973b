/* Policies of other products that --skip-kinds has dropped, and what is served without them. */
#include "mesh/analysis/parts.h"

#include "mesh/document/decode.h"
#include "mesh/kinds/module.h"

#define NAMES_LISTED 20u

/* What loses one policy. */
struct losers {
    struct world *world;
    struct map seen;
    struct str names;
};

static void add_name(struct losers *l, struct str name)
{
    if (!map_put(&l->seen, name, l) && l->seen.count <= NAMES_LISTED)
        l->names = arena_printf(&l->world->scratch, "%.*s%s%.*s", STR_ARG(l->names),
                                l->names.n ? ", " : "", STR_ARG(name));
}

static bool is_attached(const struct object *route, const struct object *gateway)
{
    const struct route_reference *r;
    struct arena a = {0};
    bool is = false;

    for (r = route->meta.kind->route->references(route, &a); r && !is; r = r->next)
        is = r->role == ROUTE_PARENT && str_eq(r->kind, STR("Gateway")) &&
             str_eq(r->name, gateway->meta.name) && str_eq(r->ns, gateway->meta.ns);
    arena_done(&a);
    return is;
}

static void add_document(struct losers *l, const struct object *o)
{
    struct world *w = l->world;

    add_name(l, object_label(&w->scratch, &o->meta));
    for (enum kind_id kind = 0; o->meta.kind->id == KIND_KUBERNETES_GATEWAY && kind < KIND_COUNT;
         kind++) {
        struct multimap_list routes = world_of_kind(w, kind);

        if (!kind_is_route(kind) || !world_may_search(w, routes.count))
            continue;
        for (const struct object *route; (route = pop_last(&routes));) {
            if (is_attached(route, o))
                add_name(l, object_label(&w->scratch, &route->meta));
        }
    }
}

static const struct kind *kind_of_target(const struct node *target)
{
    const struct str kind = node_text(target, "kind");

    return str_eq(kind, STR("Gateway")) &&
                   !str_eq(node_text(target, "group"), STR("networking.istio.io"))
               ? kind_get(KIND_KUBERNETES_GATEWAY)
               : kind_find(kind);
}

static void add_target(struct losers *l, const struct node *target, struct str ns)
{
    const struct kind *kind = kind_of_target(target);
    const struct str name = node_text(target, "name");
    struct world *w = l->world;
    const struct object *o;

    if (!kind)
        return;
    if (node_text(target, "namespace").n > 0)
        ns = node_text(target, "namespace");
    o = world_find(w, kind->id, ns, name);
    if (o)
        add_document(l, o);
    else if (kind->id == KIND_SERVICE && services_is_registered(w, world_fqdn(w, name, ns), ns))
        add_name(l, arena_printf(&w->scratch, "service %.*s/%.*s", STR_ARG(ns), STR_ARG(name)));
}

/* Expressions are not read, and so select everything. */
static struct labels labels_in(const struct node *selector, struct arena *a)
{
    const struct node *map = node_get(selector, STR("matchLabels"));
    struct labels labels = {0};

    map = map ? map : node_get(selector, STR("labels"));
    if (!map)
        return labels;
    labels.items = ARENA_ARRAY(a, map->count + 1, struct label);
    for (const struct node *n = map->first; n; n = n->next, labels.count++)
        labels.items[labels.count] = (struct label){n->key, n->text};
    return labels;
}

static void add_selected_documents(struct losers *l, const struct node *selector, struct str ns)
{
    const struct labels labels = labels_in(selector, &l->world->scratch);
    const struct kind *kind = kind_of_target(selector);
    struct multimap_list list =
        kind ? world_of_kind(l->world, kind->id) : (struct multimap_list){0};

    for (const struct object *o; l->seen.count <= NAMES_LISTED && (o = pop_last(&list));) {
        if (str_eq(o->meta.ns, ns) && labels_match(&o->meta.labels, &labels))
            add_document(l, o);
    }
}

static void add_selected_workloads(struct losers *l, const struct node *selector, struct str ns)
{
    struct world *w = l->world;
    const struct labels labels = labels_in(selector, &w->scratch);
    struct selection s = workloads_select(
        w, (struct workload_query){.roles = ROLES_OF_AGENTS, .ns = ns, .labels = &labels});

    for (const struct known_workload *x; l->seen.count <= NAMES_LISTED && (x = selection_next(&s));)
        add_name(l, arena_printf(&w->scratch, "%s %.*s/%.*s",
                                 x->role == ROLE_OF_GATEWAY ? "gateway" : "service", STR_ARG(x->ns),
                                 STR_ARG(x->name)));
}

static bool names_refusing_filter(const struct node *n)
{
    static const char *const words[] = {"authz",      "rbac",      "jwt", "oauth", "basic_auth",
                                        "rate_limit", "ratelimit", "lua", "wasm"};
    bool names = false;

    for (size_t i = 0; i < COUNT(words) && !names; i++)
        names = str_contains(n->text, words[i]);
    for (const struct node *child = n->first; child && !names; child = child->next)
        names = names_refusing_filter(child);
    return names;
}

/* Other kinds have selectors too, such as a Deployment. */
static void find_losers(struct losers *l, const struct skipped_document *d)
{
    static const char *const selectors[] = {"podSelector", "endpointSelector", "selector"};
    const struct node *spec = node_get(d->root, STR("spec"));
    const struct str kind = node_text(d->root, "kind"), ns = d->meta.ns;

    if (!spec)
        return;
    if (node_get(spec, STR("targetRef")))
        add_target(l, node_get(spec, STR("targetRef")), ns);
    for (const struct node *n = node_first(spec, "targetRefs"); n; n = n->next)
        add_target(l, n, ns);
    for (const struct node *n = node_first(spec, "targetSelectors"); n; n = n->next)
        add_selected_documents(l, n, ns);
    for (size_t i = 0; str_ends(kind, STR("Policy")) && i < COUNT(selectors); i++) {
        if (node_get(spec, str_from(selectors[i])))
            add_selected_workloads(l, node_get(spec, str_from(selectors[i])), ns);
    }
    if (str_eq(kind, STR("EnvoyFilter")) && !node_get(spec, STR("targetRefs")) &&
        names_refusing_filter(spec))
        add_selected_workloads(l, node_get(spec, STR("workloadSelector")),
                               str_eq(ns, l->world->root_namespace) ? STR_NONE : ns);
}

void skipped_policies_check(struct world *w, struct findings *f)
{
    for (const struct skipped_document *d = w->scope ? w->scope->skipped : NULL; d; d = d->next) {
        const struct str kind = node_text(d->root, "kind");
        struct losers l = {.world = w};

        /* weft has all kinds of that group. */
        if (!d->is_named &&
            str_starts(node_text(d->root, "apiVersion"), STR("security.istio.io/"))) {
            object_report(f, &d->meta, NULL, FIND_POLICY_SKIPPED, SEVERITY_UNSAFE,
                          "security.istio.io has no kind %.*s, so %.*s protects nothing",
                          STR_ARG(kind), STR_ARG(d->meta.name))
                ->hint = STR("correct the kind");
            continue;
        }
        find_losers(&l, d);
        if (l.seen.count > 0)
            object_report(f, &d->meta, NULL, FIND_POLICY_SKIPPED,
                          d->is_named ? SEVERITY_WARNING : SEVERITY_UNSAFE,
                          "%.*s %.*s is skipped, and does not protect %.*s%s", STR_ARG(kind),
                          STR_ARG(d->meta.name), STR_ARG(l.names),
                          l.seen.count > NAMES_LISTED ? " and more" : "")
                ->hint =
                d->is_named ? STR_NONE
                            : STR("replace it, or name each kind in --skip-kinds to do without it");
        map_done(&l.seen);
    }
}
