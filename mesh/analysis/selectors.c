/* Selectors and targets: those that match nothing, and those that match the same workload. */
#include "mesh/analysis/parts.h"

#include "mesh/catalog/catalog.h"

#define LABELS_TEXT_MAX 256u

static const struct labels no_labels;

static const struct labels *labels_of(const struct object *o)
{
    const struct labels *of_service = catalog_service_selector(o);
    const struct label_selector *s = index_selector_of(o);

    return of_service ? of_service : s ? &s->labels : &no_labels;
}

static bool has_targets(const struct object *o)
{
    const struct policy_target *t = catalog_policy_target(o);

    return t && policy_target_at(t, 0);
}

static bool has_only_gateways(const struct policy_target *target)
{
    const struct target_ref *t;

    for (size_t i = 0; (t = policy_target_at(target, i)); i++) {
        if (!target_ref_is_gateway(t))
            return false;
    }
    return true;
}

struct workload_query selectors_query(const struct world *w, const struct object *o)
{
    struct workload_query q = {.roles = ROLES_OF_AGENTS, .ns = o->meta.ns, .labels = labels_of(o)};
    enum kind_id kind = o->meta.kind->id;

    if (has_targets(o) && has_only_gateways(catalog_policy_target(o)))
        q.roles = ROLE_OF_GATEWAY;
    else if (catalog_policy_target(o) && str_eq(q.ns, w->root_namespace))
        q.ns = STR_NONE;
    if (kind == KIND_SERVICE || kind == KIND_SERVICE_ENTRY)
        q.roles = ROLES_ALL;
    else if (kind == KIND_SIDECAR)
        q.roles = ROLE_OF_SERVICE;
    return q;
}

/* ---- nothing is selected ---- */

static struct str labels_text(const struct labels *l, struct arena *a)
{
    struct str out = STR("");

    for (size_t i = 0; i < l->count && out.n < LABELS_TEXT_MAX; i++)
        out = arena_printf(a, "%.*s%s%.*s=%.*s", STR_ARG(out), i ? "," : "",
                           STR_ARG(l->items[i].key), STR_ARG(l->items[i].value));
    return out;
}

static const struct node *selector_node(const struct object *o)
{
    const struct node *spec = o->node ? node_get(o->node, STR("spec")) : NULL;

    return check_member(spec, check_given(spec, "selector") ? "selector" : "workloadSelector");
}

/* A host without services calls from a namespace too, so other kinds can apply without workloads.
 */
static bool guards_workloads(enum kind_id kind)
{
    return kind == KIND_AUTHORIZATION_POLICY || kind == KIND_PEER_AUTHENTICATION ||
           kind == KIND_REQUEST_AUTHENTICATION || kind == KIND_RATE_LIMIT;
}

static void check_selected(struct world *w, const struct check *c, const struct object *o)
{
    struct workload_query q = selectors_query(w, o);
    bool is_root = str_eq(o->meta.ns, w->root_namespace);
    enum kind_id kind = o->meta.kind->id;

    if (kind == KIND_PEER_AUTHENTICATION && is_root && q.labels->count > 0) {
        WARN_AS(c, FIND_NO_WORKLOAD, selector_node(o),
                "a PeerAuthentication with a selector has no effect in the root namespace")
            ->hint = STR("put it into the namespace of the workloads");
        return;
    }
    if (!workloads_are_known(w) || (q.labels->count == 0 && (is_root || !guards_workloads(kind))))
        return;
    if (workloads_first(w, q) ||
        (kind == KIND_SERVICE &&
         workloads_first(w, (struct workload_query){
                                .roles = ROLE_OF_SERVICE, .ns = q.ns, .name = o->meta.name})))
        return;
    if (q.labels->count == 0) {
        WARN_AS(c, FIND_NO_WORKLOAD, NULL,
                "the namespace %.*s has no workload, so nothing is selected", STR_ARG(q.ns));
        return;
    }
    WARN_AS(c, FIND_NO_WORKLOAD, selector_node(o),
            "no workload %s%.*s has the labels %.*s, so nothing is selected",
            q.ns.n ? "of the namespace " : "of the mesh", STR_ARG(q.ns),
            STR_ARG(labels_text(q.labels, &w->scratch)))
        ->hint = workloads_hint(w, q, c->f->arena);
}

static void check_gateway_target(struct world *w, const struct check *c, const struct target_ref *t)
{
    if (world_is_partial(w) || world_find(w, KIND_KUBERNETES_GATEWAY, c->m->ns, t->name))
        return;
    WARN_AS(c, FIND_NO_TARGET, check_member(t->node, "name"),
            "there is no KubernetesGateway %.*s/%.*s", STR_ARG(c->m->ns), STR_ARG(t->name))
        ->hint = STR("a policy must be in the namespace of its Gateway; for one of Istio's "
                     "Gateways, use selector with the labels of the gateway");
}

static void check_targets(struct world *w, const struct check *c,
                          const struct policy_target *target)
{
    const struct target_ref *t;

    for (size_t i = 0; w->scope && (t = policy_target_at(target, i)); i++) {
        const struct workload_query named = {
            .roles = ROLE_OF_GATEWAY, .ns = c->m->ns, .name = t->name};
        bool is_service = str_eq(t->kind, STR("Service"));

        if (target_ref_is_gateway(t))
            check_gateway_target(w, c, t);
        else if (is_service && workloads_first(w, named))
            WARN_AS(c, FIND_NO_TARGET, check_member(t->node, "name"),
                    "%.*s is a gateway, to which nothing can be attached", STR_ARG(t->name))
                ->hint = STR("use selector with its labels");
        else if (is_service ? services_lack(w, world_fqdn(w, t->name, c->m->ns), c->m->ns)
                            : !world_find(w, KIND_SERVICE_ENTRY, c->m->ns, t->name))
            WARN_AS(c, FIND_NO_TARGET, check_member(t->node, "name"),
                    "there is no %.*s %.*s/%.*s, so nothing is selected", STR_ARG(t->kind),
                    STR_ARG(c->m->ns), STR_ARG(t->name))
                ->hint = STR("a gateway is no service: use selector with its labels");
    }
}

/* ---- a workload is selected twice ---- */

/* Return a document of the kind and namespace whose selector is not empty and matches the labels.
 * That of `c` is left out, unless `c` is NULL. */
static const struct object *find_selecting(struct world *w, const struct check *c,
                                           enum kind_id kind, struct str ns,
                                           const struct labels *labels)
{
    for (size_t i = 0; i < labels->count; i++) {
        struct multimap_list list =
            index_selecting(w->index, kind, ns, &labels->items[i], &w->scratch);

        for (const struct object *o; (o = pop_last(&list));) {
            if (!(c && world_is_same(c, o)) && labels_match(labels, labels_of(o)))
                return o;
        }
    }
    return NULL;
}

static void check_alone(struct world *w, const struct check *c, const struct object *o)
{
    struct multimap_list list =
        index_selecting(w->index, c->m->kind->id, c->m->ns, NULL, &w->scratch);
    const struct object *other = pop_last(&list);

    while (other && (world_is_same(c, other) || has_targets(other)))
        other = pop_last(&list);
    if (other)
        WARN_AS(c, FIND_SELECTOR_CONFLICT, selector_node(o),
                "%s %.*s of this namespace has no %s either: only the older one counts",
                c->m->kind->name, STR_ARG(other->meta.name),
                c->m->kind->id == KIND_SIDECAR ? "workloadSelector" : "selector");
}

static void check_overlap(struct world *w, const struct check *c, const struct object *o)
{
    struct workload_query q = selectors_query(w, o);
    const struct object *other = find_selecting(w, c, c->m->kind->id, c->m->ns, q.labels);
    const struct known_workload *x;
    struct selection s;

    if (!other && index_in_namespace(w->index, c->m->kind->id, c->m->ns, &w->scratch).count > 1) {
        s = workloads_select(w, q);
        while (!other && (x = selection_next(&s)))
            other = find_selecting(w, c, c->m->kind->id, c->m->ns, &x->labels);
    }
    if (other)
        WARN_AS(
            c, FIND_SELECTOR_CONFLICT, selector_node(o),
            "%.*s selects some of the same workloads: only the older of the two applies to them",
            STR_ARG(object_label(&w->scratch, &other->meta)))
            ->hint = STR("merge the two, or make their selectors exclude each other");
}

bool selectors_has_authentication(struct world *w, const struct known_workload *x)
{
    const struct str namespaces[] = {x->ns, w->root_namespace};

    for (size_t i = 0; i < COUNT(namespaces); i++) {
        if (index_selecting(w->index, KIND_REQUEST_AUTHENTICATION, namespaces[i], NULL, &w->scratch)
                .count ||
            find_selecting(w, NULL, KIND_REQUEST_AUTHENTICATION, namespaces[i], &x->labels))
            return true;
    }
    return false;
}

void selectors_check(struct world *w, const struct check *c, const struct object *o)
{
    enum kind_id kind = o->meta.kind->id;

    if (has_targets(o)) {
        check_targets(w, c, catalog_policy_target(o));
        return;
    }
    check_selected(w, c, o);
    if (kind != KIND_SIDECAR && kind != KIND_TELEMETRY && kind != KIND_PEER_AUTHENTICATION &&
        kind != KIND_PROXY_CONFIG)
        return;
    if (labels_of(o)->count == 0)
        check_alone(w, c, o);
    else
        check_overlap(w, c, o);
}
