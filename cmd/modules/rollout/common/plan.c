#include "cmd/modules/rollout/common/plan.h"

#include "cmd/operation/tree.h"
#include "mesh/kinds/site.h"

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
    route = versions_new_document(v, "networking.istio.io/v1", "VirtualService", v->name, routes);
    tree_add_text(v->arena, route, "spec.hosts", host);
    tree_set(v->arena, tree_add(v->arena, tree_add(v->arena, route, "spec.http"), "route"),
             "destination.host", host);
    node_append(routes, route);
}

/* A rule of a site that names no version follows the service's own route. */
static bool leads_to_service(struct versions *v, const struct node *route, const struct node *first)
{
    const bool is_site = node_get(node_path(route, "metadata.labels"), STR(SITE_LABEL)) != NULL;
    struct str version;
    bool leads = false;

    for (const struct node *n = first; n; n = n->next)
        leads |= versions_find(v, route, n, &version) &&
                 (!is_site || first->next || node_path(n, "destination.subset") || version.n);
    return leads;
}

/* No subset that a mirror or a rule for connections names may be dropped. */
static void note_subsets(struct versions *v, const struct node *n)
{
    if (str_eq(n->key, STR("subset")) && n->text.n)
        map_put(&v->named, n->text, v);
    for (n = n->first; n; n = n->next)
        note_subsets(v, n);
}

int plan_find(struct plan *p, struct node *routes, struct str name, struct err *err)
{
    struct versions *v = &p->versions;
    struct plan_rule **link = &p->rules;

    if (name.n == 0)
        require_mesh_route(v, routes);
    for (struct node *route = routes->first; route; route = route->next) {
        const struct route_form *f = route_form_of(node_text(route, "kind"));
        const bool is_named = name.n == 0 || str_eq(node_text(route, "metadata.name"), name);
        struct plan_rule **own = link;
        size_t index = 0;

        for (struct node *r = f ? node_first(route, f->rules) : NULL; r; r = r->next, index++) {
            if (!leads_to_service(v, route, node_first(r, f->destinations)) ||
                !(is_named || str_eq(node_text(r, "name"), name)))
                continue;
            *link = ARENA_NEW(v->arena, struct plan_rule);
            **link = (struct plan_rule){.form = f, .route = route, .rule = r, .index = index};
            link = &(*link)->next;
        }
        if (own != link || is_mesh_route(v, route))
            note_subsets(v, route);
    }
    if (p->rules)
        return 0;
    if (name.n)
        return err_set(err, ERR_MISSING, "no route or rule named %.*s leads to %.*s", STR_ARG(name),
                       STR_ARG(v->name));
    return err_set(err, ERR_INVALID,
                   "the route of %.*s has no HTTP rule that leads to it; see weft describe service "
                   "%.*s",
                   STR_ARG(v->name), STR_ARG(v->name));
}

/* ---- holding ---- */

/* Do its callers ask for one version, by a header or a parameter? */
static bool is_asked_for(const struct plan_rule *r, struct str version)
{
    const struct node *match = node_first(r->rule, r->form->matches);

    return version.n && node_path(r->rule, r->form->destinations)->count == 1 &&
           (node_first(match, "headers") || node_first(match, "queryParams"));
}

static void hold_rule(struct versions *v, struct plan_rule *r, struct str held)
{
    struct node *list = node_path(r->rule, r->form->destinations), *kept = NULL;
    struct str version, kept_version = STR_NONE;
    uint64_t sum = 0;

    for (struct node *n = list->first; n; n = n->next) {
        if (!versions_find(v, r->route, n, &version))
            continue;
        sum += weights_get(r->form, n);
        if (!kept || str_eq(version, held)) {
            kept = n;
            kept_version = version;
        }
    }
    if (!kept || is_asked_for(r, kept_version))
        return;
    for (struct node *n = list->first; n; n = n->next) {
        if (n != kept && versions_find(v, r->route, n, &version))
            tree_remove(n);
    }
    if (!str_eq(kept_version, held))
        versions_set(v, r->route, kept, held);
    tree_put(kept, STR("weight"), list->count > 1 ? node_number(v->arena, (int64_t)sum) : NULL);
    r->first = list;
}

void plan_hold(struct plan *p, struct str version)
{
    for (struct plan_rule *r = p->rules; r; r = r->next)
        hold_rule(&p->versions, r, version);
}

/* ---- steps ---- */

/* A destination for all versions becomes one for the old version, so that taking the rollout back
 * leaves the new one no calls. Returns the number of destinations that have the old version. */
static size_t start_rule(struct versions *v, struct plan_rule *r, struct str from, struct str to,
                         bool *has_other)
{
    struct node *list = node_path(r->rule, r->form->destinations);
    const struct node *old = NULL;
    size_t count = 0, at = 0;
    struct str version;

    r->to = list->count;
    for (struct node *n = list->first; n; n = n->next, at++) {
        if (!versions_find(v, r->route, n, &version))
            continue;
        if (str_eq(version, to))
            r->to = at;
        if (str_eq(version, to) || weights_get(r->form, n) == 0)
            continue;
        *has_other = true;
        if (version.n == 0)
            versions_set(v, r->route, n, from);
        else if (!str_eq(version, from))
            continue;
        old = n;
        r->from = at;
        count++;
    }
    r->first = old ? node_copy(v->arena, list) : NULL;
    if (old && r->to == list->count) {
        r->added = node_copy(v->arena, old);
        versions_set(v, r->route, r->added, to);
        tree_set_number(v->arena, r->added, "weight", 0);
    }
    return count;
}

int plan_start(struct plan *p, struct str from, struct str to, bool *is_done, struct err *err)
{
    bool has_old = false, has_other = false;

    for (struct plan_rule *r = p->rules; r; r = r->next) {
        const size_t count = start_rule(&p->versions, r, from, to, &has_other);

        if (count > 1)
            return err_set(err, ERR_INVALID,
                           "rule %zu of %s %.*s has several destinations with the version %.*s",
                           r->index + 1, r->form->kind,
                           STR_ARG(node_text(r->route, "metadata.name")), STR_ARG(from));
        has_old |= count > 0;
    }
    *is_done = !has_other;
    if (has_old || *is_done)
        return 0;
    return err_set(err, ERR_INVALID, "no rule sends calls to %.*s; see weft describe service %.*s",
                   STR_ARG(from), STR_ARG(p->versions.name));
}

static void step_rule(const struct plan_rule *r, unsigned percent, bool is_final, struct arena *a)
{
    struct node *list = node_copy(a, r->first), *from, *to;

    tree_put(r->rule, str_from(r->form->destinations), list);
    if (percent == 0)
        return;
    if (r->added)
        node_append(list, node_copy(a, r->added));
    from = node_at(list, r->from);
    to = node_at(list, r->to);
    weights_split(r->form, from, to, percent, a);
    if (is_final && percent == 100)
        tree_remove(from);
    if (list->count == 1)
        tree_put(to, STR("weight"), NULL);
}

void plan_step(struct plan *p, unsigned percent, const struct node *annotation)
{
    struct arena *a = p->versions.arena;
    const struct node *route = NULL;
    struct node *own = NULL;

    for (const struct plan_rule *r = p->rules; r; r = r->next) {
        if (r->first)
            step_rule(r, percent, !annotation, a);
        if (r->first && annotation) {
            own = r->route == route ? own : node_copy(a, annotation);
            node_append(tree_make(a, own, "rules", NODE_LIST),
                        weights_record(r->form, r->rule, r->index, r->first, a));
        }
        route = r->first ? r->route : route;
        if (r->route == route && (!r->next || r->next->route != route))
            weights_annotate(r->route, own, a);
    }
}

struct node *plan_documents(struct plan *p, struct arena *a)
{
    struct node *list = node_new(a, NODE_LIST);
    const struct node *route = NULL;
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&p->versions.changed, &i));)
        node_append(list, node_copy(a, e->value));
    map_done(&p->versions.changed);
    p->versions.changed = (struct map){0};
    for (const struct plan_rule *r = p->rules; r; r = r->next) {
        if (r->first && r->route != route)
            node_append(list, node_copy(a, route = r->route));
    }
    return list;
}
