/* Selectors and targets: those that match nothing, and those that match the same workload. */
#include "mesh/analysis/parts.h"

#include "mesh/catalog/catalog.h"
#include "mesh/kinds/module.h"
#include "mesh/kinds/peer_authentication.h"
#include "mesh/kinds/protection.h"
#include "mesh/kinds/sidecar.h"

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

/* Decoding has warned of such a label, without knowing what the document is for. */
static bool check_labels(const struct check *c, const struct object *o)
{
    const struct labels *labels = labels_of(o);
    struct err err;

    for (size_t i = 0; i < labels->count; i++) {
        if (common_check_istio_label(labels->items[i].key, labels->items[i].value, &err) &&
            protection_is_in(o)) {
            UNSAFE(c, FIND_NO_WORKLOAD, selector_node(o), "no workload can be selected: %s",
                   err.text);
            return false;
        }
    }
    return true;
}

static bool is_reported_by_module(struct world *w, const struct check *c,
                                  const struct workload_query *q, const struct node *at)
{
    for (const struct document_module *const *m = document_modules; *m; m++) {
        if ((*m)->check_selector && (*m)->check_selector(w, c, q, at))
            return true;
    }
    return false;
}

static void check_selected(struct world *w, const struct check *c, const struct object *o)
{
    struct workload_query q = selectors_query(w, o);
    bool is_root = str_eq(o->meta.ns, w->root_namespace);
    enum kind_id kind = o->meta.kind->id;

    if (kind == KIND_PEER_AUTHENTICATION && is_root && q.labels->count > 0) {
        UNSAFE_IF(protection_is_in(o) && !selectors_inherits_strict(w, o), c, FIND_NO_WORKLOAD,
                  selector_node(o),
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
    if (protection_is_in(o) && is_reported_by_module(w, c, &q, selector_node(o)))
        return;
    WARN_AS(c, FIND_NO_WORKLOAD, selector_node(o),
            "no workload %s%.*s has the labels %.*s, so nothing is selected",
            q.ns.n ? "of the namespace " : "of the mesh", STR_ARG(q.ns),
            STR_ARG(labels_text(q.labels, &w->scratch)))
        ->hint = workloads_hint(w, q, c->f->arena);
}

static void check_gateway_target(struct world *w, const struct check *c, const struct target_ref *t,
                                 bool protects)
{
    if (world_is_partial(w) || world_find(w, KIND_KUBERNETES_GATEWAY, c->m->ns, t->name))
        return;
    UNSAFE_IF(protects && world_find(w, KIND_GATEWAY, c->m->ns, t->name), c, FIND_NO_TARGET,
              check_member(t->node, "name"), "there is no KubernetesGateway %.*s/%.*s",
              STR_ARG(c->m->ns), STR_ARG(t->name))
        ->hint = STR("a policy must be in the namespace of its Gateway; for one of Istio's "
                     "Gateways, use selector with the labels of the gateway");
}

/* A service that only calls has the role of a gateway too, and may get a port later. */
static bool names_gateway(struct world *w, struct str ns, struct str name)
{
    const struct known_workload *k = workloads_first(
        w, (struct workload_query){.roles = ROLE_OF_GATEWAY, .ns = ns, .name = name});

    return k && !labels_have_key(&k->labels, STR(CALLERS_LABEL));
}

static void check_targets(struct world *w, const struct check *c,
                          const struct policy_target *target, bool protects)
{
    const struct target_ref *t;

    for (size_t i = 0; w->scope && (t = policy_target_at(target, i)); i++) {
        bool is_service = str_eq(t->kind, STR("Service"));

        if (target_ref_is_gateway(t))
            check_gateway_target(w, c, t, protects);
        else if (is_service && names_gateway(w, c->m->ns, t->name))
            UNSAFE_IF(protects, c, FIND_NO_TARGET, check_member(t->node, "name"),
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

/* Return the older one of `oldest`, which may be NULL, and the oldest other document of the list
 * that selects the labels. */
static const struct object *oldest_in(struct world *w, const struct check *c,
                                      struct multimap_list list, const struct labels *labels,
                                      const struct object *oldest)
{
    /* A comparison of ages makes names. */
    for (const struct object *o; (o = pop_last(&list)) && (!oldest || world_may_search(w, 32));) {
        if (!world_is_same(c, o) && !has_targets(o) && labels_match(labels, labels_of(o)) &&
            (!oldest || world_is_older(w, o, oldest)))
            oldest = o;
    }
    return oldest;
}

static const struct object *oldest_without_selector(struct world *w, const struct check *c,
                                                    struct str ns)
{
    return oldest_in(w, c, index_selecting(w->index, c->m->kind->id, ns, NULL, &w->scratch),
                     &no_labels, NULL);
}

static const struct object *oldest_selecting(struct world *w, const struct check *c,
                                             const struct labels *labels)
{
    const struct object *oldest = NULL;

    for (size_t i = 0; i < labels->count; i++)
        oldest = oldest_in(
            w, c,
            index_selecting(w->index, c->m->kind->id, c->m->ns, &labels->items[i], &w->scratch),
            labels, oldest);
    return oldest;
}

static enum peer_mtls_mode mode_of(const struct object *o)
{
    return o ? ((const struct peer_authentication *)o->spec)->mtls.mode : PEER_MTLS_UNSET;
}

bool selectors_inherits_strict(struct world *w, const struct object *o)
{
    const struct check c = {.m = &o->meta};
    enum peer_mtls_mode mode = PEER_MTLS_UNSET;

    if (labels_of(o)->count > 0)
        mode = mode_of(oldest_without_selector(w, &c, o->meta.ns));
    if (mode == PEER_MTLS_UNSET && !str_eq(o->meta.ns, w->root_namespace))
        mode = mode_of(oldest_without_selector(w, &c, w->root_namespace));
    return mode == PEER_MTLS_STRICT;
}

/* Port 0 stands for those without a mode of their own. */
static enum peer_mtls_mode mode_at(const struct peer_authentication *p, uint32_t port)
{
    for (size_t i = 0; i < p->port_level_count; i++) {
        if (p->port_level[i].port == port && p->port_level[i].value.mode != PEER_MTLS_UNSET)
            return p->port_level[i].value.mode;
    }
    return p->mtls.mode;
}

static bool is_stricter(struct world *w, const struct object *o, const struct object *other)
{
    const struct peer_authentication *own = o->spec, *rival = other->spec;
    const bool inherits_strict = selectors_inherits_strict(w, o);
    const size_t count = own->port_level_count + rival->port_level_count;

    if (!world_may_search(w, count * count) ||
        validate_index_floor(w->index, w->root_namespace, o->meta.ns))
        return false;
    for (size_t i = 0; i <= count; i++) {
        const uint32_t port = i == count ? 0
                              : i < own->port_level_count
                                  ? own->port_level[i].port
                                  : rival->port_level[i - own->port_level_count].port;
        const enum peer_mtls_mode mode = mode_at(rival, port);

        if (mode_at(own, port) == PEER_MTLS_STRICT && mode != PEER_MTLS_STRICT &&
            (mode != PEER_MTLS_UNSET || !inherits_strict))
            return true;
    }
    return false;
}

static bool is_registry_only(struct world *w, const struct sidecar *s)
{
    return s->outbound_policy ? s->outbound_policy->mode == OUTBOUND_REGISTRY_ONLY
                              : world_is_registry_only(w);
}

static bool refuses_more(struct world *w, const struct sidecar *own, const struct sidecar *rival)
{
    return is_registry_only(w, own) &&
           (!is_registry_only(w, rival) || (own->egress_count > 0 && rival->egress_count == 0));
}

/* Is the document ignored for the other one, which admits more? */
static bool loses_protection(struct world *w, const struct object *o, const struct object *other)
{
    if (!other || !protection_is_in(o) || !world_is_older(w, other, o))
        return false;
    return o->meta.kind->id == KIND_SIDECAR ? refuses_more(w, o->spec, other->spec)
                                            : is_stricter(w, o, other);
}

static void check_alone(struct world *w, const struct check *c, const struct object *o)
{
    const struct object *other = oldest_without_selector(w, c, c->m->ns);

    if (other)
        UNSAFE_IF(loses_protection(w, o, other), c, FIND_SELECTOR_CONFLICT, selector_node(o),
                  "%s %.*s of this namespace has no %s either: only the older one counts",
                  c->m->kind->name, STR_ARG(other->meta.name),
                  c->m->kind->id == KIND_SIDECAR ? "workloadSelector" : "selector")
            ->hint = STR("merge the two");
}

static void check_overlap(struct world *w, const struct check *c, const struct object *o)
{
    const struct workload_query q = selectors_query(w, o);
    const bool protects = protection_is_in(o);
    const struct object *other;
    const struct known_workload *x;
    struct selection s;
    bool is_unsafe;

    if (index_in_namespace(w->index, c->m->kind->id, c->m->ns, &w->scratch).count < 2)
        return;
    other = oldest_selecting(w, c, q.labels);
    is_unsafe = loses_protection(w, o, other);
    s = workloads_select(w, q);
    while (!is_unsafe && (protects || !other) && (x = selection_next(&s))) {
        const struct object *found = oldest_selecting(w, c, &x->labels);

        is_unsafe = found != other && loses_protection(w, o, found);
        other = found ? found : other;
    }
    if (other)
        UNSAFE_IF(
            is_unsafe, c, FIND_SELECTOR_CONFLICT, selector_node(o),
            "%.*s selects some of the same workloads: only the older of the two applies to them",
            STR_ARG(object_label(&w->scratch, &other->meta)))
            ->hint = STR("merge the two, or make their selectors exclude each other");
}

static bool is_authenticated_in(struct world *w, struct str ns, const struct labels *labels)
{
    for (size_t i = 0; i < labels->count; i++) {
        struct multimap_list list = index_selecting(w->index, KIND_REQUEST_AUTHENTICATION, ns,
                                                    &labels->items[i], &w->scratch);

        for (const struct object *o; (o = pop_last(&list));) {
            if (labels_match(labels, labels_of(o)))
                return true;
        }
    }
    return index_selecting(w->index, KIND_REQUEST_AUTHENTICATION, ns, NULL, &w->scratch).count > 0;
}

bool selectors_has_authentication(struct world *w, const struct known_workload *x)
{
    return is_authenticated_in(w, x->ns, &x->labels) ||
           is_authenticated_in(w, w->root_namespace, &x->labels);
}

void selectors_check(struct world *w, const struct check *c, const struct object *o)
{
    enum kind_id kind = o->meta.kind->id;

    if (has_targets(o)) {
        check_targets(w, c, catalog_policy_target(o), protection_is_in(o));
        return;
    }
    if (check_labels(c, o))
        check_selected(w, c, o);
    if (kind != KIND_SIDECAR && kind != KIND_TELEMETRY && kind != KIND_PEER_AUTHENTICATION &&
        kind != KIND_PROXY_CONFIG)
        return;
    if (labels_of(o)->count == 0)
        check_alone(w, c, o);
    else
        check_overlap(w, c, o);
}
