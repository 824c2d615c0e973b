#include "cmd/modules/rollout/common/plan.h"

#include "cmd/operation/tree.h"
#include "mesh/kinds/site.h"

struct rule {
    const struct route_form *form;
    const struct node *route, *node;
    struct node *list; /* its destinations */
    size_t index;
};

/* Returns the destinations that the rule has when the edit is taken back; NULL if it is left. */
typedef const struct node *edit_fn(struct plan *p, const struct rule *r);

/* Does it route the calls of all members to the service? */
static bool is_mesh_route(const struct versions *v, const struct node *route)
{
    const bool is_near = str_eq(node_text(route, "metadata.namespace"), v->ns);
    bool is = false;

    for (const struct node *n = node_first(route, "spec.parentRefs"); n; n = n->next)
        is |= is_near && str_eq(node_text(n, "kind"), STR("Service")) &&
              str_eq(node_text(n, "name"), v->name);
    if ((node_first(route, "spec.gateways") && !tree_has(route, "spec.gateways", STR("mesh"))) ||
        (!is_near && node_first(route, "spec.exportTo")))
        return is;
    for (const struct node *n = node_first(route, "spec.hosts"); n; n = n->next)
        is |= str_eq(versions_fqdn(v, n->text, route), v->fqdn);
    return is;
}

static void require_mesh_route(const struct versions *v, struct node *routes)
{
    const struct str host = str_starts(v->fqdn, arena_printf(v->arena, "%.*s.%.*s.svc.",
                                                             STR_ARG(v->name), STR_ARG(v->ns)))
                                ? v->name
                                : v->fqdn;
    struct node *route;

    for (route = routes->first; route; route = route->next) {
        if (is_mesh_route(v, route))
            return;
    }
    route = versions_new_document(v, "networking.istio.io/v1", "VirtualService", v->ns, v->name,
                                  routes);
    tree_add_text(v->arena, route, "spec.hosts", host);
    tree_set(v->arena, tree_add(v->arena, tree_add(v->arena, route, "spec.http"), "route"),
             "destination.host", host);
    node_append(routes, route);
}

/* A rule of a site that names no version follows the service's own route. */
static bool is_chosen(const struct plan *p, const struct rule *r)
{
    const bool is_site = node_get(node_path(r->route, "metadata.labels"), STR(SITE_LABEL)) != NULL;
    struct str version;

    if (p->name.n && !str_eq(node_text(r->route, "metadata.name"), p->name) &&
        !str_eq(node_text(r->node, "name"), p->name))
        return false;
    for (const struct node *n = r->list ? r->list->first : NULL; n; n = n->next) {
        if (versions_find(&p->versions, r->route, n, &version) &&
            (!is_site || r->list->count > 1 || node_path(n, "destination.subset") || version.n))
            return true;
    }
    return false;
}

static void list_rule(struct plan *p, const struct rule *r)
{
    struct arena *a = p->versions.arena;
    struct node *item = node_new(a, NODE_MAP);

    tree_set(a, item, "kind", node_text(r->route, "kind"));
    tree_set(a, item, "namespace", node_text(r->route, "metadata.namespace"));
    tree_set(a, item, "name", node_text(r->route, "metadata.name"));
    tree_set_number(a, item, "rule", r->index + 1);
    tree_set(a, item, "weights", weights_describe(r->form, r->node, a));
    node_append(p->rules, item);
}

/* Does the destination lead to the service, and get calls? */
static bool is_used(const struct plan *p, const struct rule *r, const struct node *destination,
                    struct str *version)
{
    return versions_find(&p->versions, r->route, destination, version) &&
           weights_get(r->form, destination) > 0;
}

/* `before` has the destinations of the rule as it was read. */
static void check_moves(struct plan *p, const struct rule *r, const struct node *before)
{
    struct str version;

    for (const struct node *to = r->list->first; to; to = to->next) {
        if (!is_used(p, r, to, &version) || version.n == 0 ||
            !(str_eq(version, p->from) || str_eq(version, p->to)))
            continue;
        for (const struct node *n = before->first; n && p->refusal.n == 0; n = n->next) {
            if (is_used(p, r, n, &version))
                p->refusal = versions_why_not_moved(&p->versions, r->route, n, to);
        }
    }
}

/* Returns the `rules` of its annotation. */
static struct node *edit_route(struct plan *p, struct node *route, edit_fn *edit)
{
    const struct route_form *f = route_form_of(node_text(route, "kind"));
    struct node *records = node_new(p->versions.arena, NODE_LIST);
    size_t index = 0;

    for (struct node *n = f ? node_first(route, f->rules) : NULL; n; n = n->next, index++) {
        const struct rule r = {f, route, n, node_path(n, f->destinations), index};
        const struct node *before, *first;

        if (!is_chosen(p, &r))
            continue;
        before = node_copy(p->versions.arena, r.list);
        first = edit(p, &r);
        if (first) {
            check_moves(p, &r, before);
            node_append(records, weights_record(f, n, index, first, p->versions.arena));
        }
        list_rule(p, &r);
    }
    return records;
}

static struct node *edit_routes(struct plan *p, edit_fn *edit, const struct node *annotation)
{
    struct arena *a = p->versions.arena;
    struct node *changed = node_new(a, NODE_LIST);

    p->rules = node_new(a, NODE_LIST);
    for (const struct node *n = p->routes->first; n; n = n->next) {
        struct node *route = node_copy(a, n), *records = edit_route(p, route, edit);

        if (records->count == 0)
            continue;
        weights_annotate(route, annotation, records, a);
        node_append(changed, route);
    }
    return changed;
}

static const struct node *keep_rule(struct plan *p, const struct rule *r)
{
    struct arena *a = p->versions.arena;
    const struct str derived =
        arena_printf(a, "%.*s.%.*s.%zu", STR_ARG(node_text(r->route, "metadata.namespace")),
                     STR_ARG(node_text(r->route, "metadata.name")), r->index);

    node_append(p->counted,
                node_string(a, r->form->has_subsets ? node_text(r->node, "name") : derived));
    p->has_delegate |= r->form->has_subsets && !node_first(r->route, "spec.hosts");
    return r->list;
}

/* The name of a match follows that of its rule, after a dot. */
bool plan_has_rule(const struct plan *p, struct str counted)
{
    const struct node *n = p->counted->first;

    while (n && !str_eq(counted, n->text) &&
           !(str_starts(counted, n->text) && counted.p[n->text.n] == '.'))
        n = n->next;
    return n || p->has_delegate;
}

int plan_find(struct plan *p, struct node *routes, struct str name, struct err *err)
{
    const struct versions *v = &p->versions;
    struct arena *a = v->arena;

    if (name.n == 0)
        require_mesh_route(v, routes);
    p->name = name;
    p->routes = node_new(a, NODE_LIST);
    p->counted = node_new(a, NODE_LIST);
    p->rules = node_new(a, NODE_LIST);
    for (struct node *route = routes->first; route; route = route->next) {
        if (edit_route(p, route, keep_rule)->count > 0)
            node_append(p->routes, node_copy(a, route));
    }
    if (p->routes->count > 0)
        return 0;
    if (name.n)
        return err_set(err, ERR_MISSING, "no route or rule named %.*s leads to %.*s", STR_ARG(name),
                       STR_ARG(v->name));
    return err_set(err, ERR_INVALID,
                   "the route of %.*s has no HTTP rule that leads to it; see weft describe service "
                   "%.*s",
                   STR_ARG(v->name), STR_ARG(v->name));
}

static const struct node *hold_rule(struct plan *p, const struct rule *r)
{
    struct versions *v = &p->versions;
    struct str version, kept_version = STR_NONE;
    struct node *kept = NULL;
    uint64_t sum = 0;

    for (struct node *n = r->list->first; n; n = n->next) {
        if (!versions_find(v, r->route, n, &version))
            continue;
        sum += weights_get(r->form, n);
        if (!kept || str_eq(version, p->to)) {
            kept = n;
            kept_version = version;
        }
    }
    if (!kept)
        return NULL;
    for (struct node *n = r->list->first; n; n = n->next) {
        if (n != kept && versions_find(v, r->route, n, &version))
            tree_remove(n);
    }
    if (!str_eq(kept_version, p->to))
        versions_set(v, r->route, kept, p->to);
    tree_put(kept, STR("weight"), r->list->count > 1 ? node_number(v->arena, (int64_t)sum) : NULL);
    return r->list;
}

struct node *plan_hold(struct plan *p, struct str version)
{
    p->to = version;
    return edit_routes(p, hold_rule, NULL);
}

/* A destination for all versions becomes one for the old version, so that taking the rollout back
 * leaves the new one no calls. */
static const struct node *step_rule(struct plan *p, const struct rule *r)
{
    struct versions *v = &p->versions;
    struct node *from = NULL, *to = NULL, *first;
    struct str version;

    for (struct node *n = r->list->first; n; n = n->next) {
        if (!versions_find(v, r->route, n, &version))
            continue;
        to = str_eq(version, p->to) ? n : to;
        if (n == to || weights_get(r->form, n) == 0)
            continue;
        p->has_other = true;
        if (version.n == 0)
            versions_set(v, r->route, n, p->from);
        else if (!str_eq(version, p->from))
            continue;
        p->twins_route = from ? node_text(r->route, "metadata.name") : p->twins_route;
        from = n;
    }
    first = from ? node_copy(v->arena, r->list) : NULL;
    if (!from || p->percent == 0)
        return first;
    if (!to) {
        to = node_copy(v->arena, from);
        versions_set(v, r->route, to, p->to);
        tree_set_number(v->arena, to, "weight", 0);
        node_append(r->list, to);
    }
    weights_split(r->form, from, to, p->percent, v->arena);
    if (p->is_final && p->percent == 100)
        tree_remove(from);
    if (r->list->count == 1)
        tree_put(to, STR("weight"), NULL);
    return first;
}

struct node *plan_step(struct plan *p, unsigned percent, const struct node *annotation)
{
    p->percent = percent;
    p->is_final = !annotation;
    return edit_routes(p, step_rule, annotation);
}

int plan_start(struct plan *p, struct str from, struct str to, struct err *err)
{
    p->from = from;
    p->to = to;
    (void)plan_step(p, 50, NULL); /* with calls for both versions, it meets every refusal */
    if (p->refusal.n)
        return err_set(err, ERR_INVALID, "%.*s", STR_ARG(p->refusal));
    if (plan_step(p, 0, NULL)->count == 0 && p->has_other)
        return err_set(err, ERR_INVALID,
                       "no rule sends calls to %.*s; see weft describe service %.*s", STR_ARG(from),
                       STR_ARG(p->versions.name));
    if (p->twins_route.n)
        return err_set(err, ERR_INVALID,
                       "a rule of %.*s has several destinations with the version %.*s",
                       STR_ARG(p->twins_route), STR_ARG(from));
    return 0;
}
