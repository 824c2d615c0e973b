/* DestinationRules against the services that they name. */
#include "mesh/analysis/parts.h"

#include "mesh/analysis/relations.h"
#include "mesh/catalog/catalog.h"
#include "mesh/kinds/destination_rule.h"
#include "mesh/kinds/protection.h"
#include "mesh/kinds/service_entry.h"
#include "mesh/snapshot/app_protocol.h"
#include "mesh/snapshot/snapshot.h"

/* ---- subsets ---- */

static const struct subset *find_subset(const struct destination_rule *r, struct str name)
{
    for (size_t i = 0; i < r->subsets_count; i++) {
        if (str_eq(r->subsets[i].name, name))
            return &r->subsets[i];
    }
    return NULL;
}

const struct object *destination_rules_find(const struct world *w, struct str fqdn,
                                            struct str subset)
{
    struct multimap_list exact = multimap_get(&w->index->policies, fqdn),
                         wild = multimap_get(&w->index->policies, STR("*"));
    const struct object *o;

    while ((o = pop_last(&exact))) {
        if (find_subset(o->spec, subset))
            return o;
    }
    while ((o = pop_last(&wild))) {
        const struct destination_rule *r = o->spec;

        if (match_host(r->host, fqdn) && find_subset(r, subset))
            return o;
    }
    return NULL;
}

static bool has_member(struct world *w, struct workload_query q, const struct labels *subset)
{
    struct selection s = workloads_select(w, q);
    const struct known_workload *x = selection_next(&s);

    while (x && !labels_match(&x->labels, subset))
        x = selection_next(&s);
    return x != NULL;
}

static bool gives_member(struct world *w, const struct object *o, const struct labels *subset)
{
    const struct labels *selector = catalog_service_selector(o);
    const struct service_entry *e = o->spec;

    if (selector)
        return has_member(
            w, (struct workload_query){.roles = ROLES_ALL, .ns = o->meta.ns, .labels = selector},
            subset);
    for (size_t i = 0; o->meta.kind->id == KIND_SERVICE_ENTRY && i < e->endpoints_count; i++) {
        if (!world_may_search(w, 1 + e->endpoints[i].labels.count * subset->count) ||
            labels_match(&e->endpoints[i].labels, subset))
            return true;
    }
    return false;
}

static bool is_empty(struct world *w, const struct subset *subset, const struct known_service *s)
{
    struct workload_query named = {.roles = ROLES_OF_AGENTS};
    struct str rest = s->fqdn;

    if (!workloads_are_known(w) || subset->labels.count == 0 ||
        (!s->is_registered && s->documents.count == 0))
        return false;
    if (s->is_registered && str_cut(&rest, '.', &named.name) && str_cut(&rest, '.', &named.ns) &&
        has_member(w, named, &subset->labels))
        return false;
    for (size_t i = 0; i < s->documents.count; i++) {
        if (gives_member(w, s->documents.items[i], &subset->labels))
            return false;
    }
    return true;
}

bool destination_rules_is_empty(struct world *w, const struct object *rule, struct str subset,
                                const struct known_service *s)
{
    const struct subset *found = find_subset(rule->spec, subset);

    return found && is_empty(w, found, s);
}

/* ---- mutual TLS ---- */

/* Return the settings for a port, or `otherwise` if the policy has none. */
static const struct client_tls *tls_at(const struct traffic_policy *p, uint16_t port,
                                       const struct client_tls *otherwise)
{
    for (size_t i = 0; p && i < p->port_level_count; i++) {
        if (p->port_level[i].port.number == port)
            return p->port_level[i].tls;
    }
    return p && p->tls ? p->tls : otherwise;
}

static bool avoids_mesh_tls(const struct client_tls *t)
{
    return t && t->mode != CLIENT_TLS_ISTIO_MUTUAL;
}

static bool may_avoid_mesh_tls(const struct traffic_policy *p)
{
    bool may = p && avoids_mesh_tls(p->tls);

    for (size_t i = 0; p && i < p->port_level_count && !may; i++)
        may = avoids_mesh_tls(p->port_level[i].tls);
    return may;
}

/* Return settings of the rule, or of a subset of the workload, that avoid it, or NULL. */
static const struct client_tls *find_avoiding(const struct destination_rule *r,
                                              const struct known_workload *x, uint16_t port)
{
    const struct client_tls *common = tls_at(r->traffic_policy, port, NULL), *t = common;

    for (size_t i = 0; i < r->subsets_count && !avoids_mesh_tls(t); i++) {
        if (labels_match(&x->labels, &r->subsets[i].labels))
            t = tls_at(r->subsets[i].traffic_policy, port, common);
    }
    return avoids_mesh_tls(t) ? t : NULL;
}

/* Returns true if there is a finding. */
static bool check_strict_workload(struct world *w, const struct check *c,
                                  const struct destination_rule *r, const struct known_workload *x,
                                  const struct object_list *policies)
{
    for (size_t i = 0; i < x->port_count; i++) {
        const struct client_tls *t = find_avoiding(r, x, x->ports[i].number);
        struct mtls_choice choice =
            catalog_mtls_choice(policies->items, policies->count, w->root_namespace, x->ns,
                                &x->labels, x->ports[i].target_port);

        if (!t || choice.mode != MTLS_STRICT)
            continue;
        WARN_AS(c, FIND_TLS_REFUSED, t->node,
                "calls to port %u of %.*s/%.*s are refused, since %.*s requires mutual TLS",
                x->ports[i].number, STR_ARG(x->ns), STR_ARG(x->name),
                STR_ARG(object_label(&w->scratch, &choice.by->meta)))
            ->hint = STR("remove tls, or set its mode to ISTIO_MUTUAL");
        return true;
    }
    return false;
}

/* A rule for a wildcard gives way to one for the name. */
static void check_strict(struct world *w, const struct check *c, const struct destination_rule *r,
                         struct str fqdn)
{
    struct multimap_list all = world_of_kind(w, KIND_PEER_AUTHENTICATION);
    struct workload_query q = {.roles = ROLE_OF_SERVICE};
    bool may = may_avoid_mesh_tls(r->traffic_policy), is_wild = str_has(fqdn, '*');
    struct object_list policies = {0};
    struct str rest = fqdn;
    struct selection s;

    for (size_t i = 0; i < r->subsets_count && !may; i++)
        may = may_avoid_mesh_tls(r->subsets[i].traffic_policy);
    if (!may || all.count == 0 ||
        (!is_wild && !(str_cut(&rest, '.', &q.name) && str_cut(&rest, '.', &q.ns))))
        return;
    s = workloads_select(w, q);
    for (const struct known_workload *x; (x = selection_next(&s));) {
        struct str name = world_fqdn(w, x->name, x->ns);

        if (!match_host(fqdn, name) || (is_wild && multimap_get(&w->index->policies, name).count))
            continue;
        while (all.count > 0)
            object_list_add(&policies, &w->scratch, all.items[--all.count]);
        if (check_strict_workload(w, c, r, x, &policies))
            return;
    }
}

void destination_rules_check_strict(struct world *w, const struct check *c, const struct object *o)
{
    const struct destination_rule *r = o->spec;

    check_strict(w, c, r, world_fqdn(w, r->host, c->m->ns));
}

/* ---- all ---- */

void destination_rules_check(struct world *w, const struct check *c, const struct object *o)
{
    const struct destination_rule *r = o->spec;
    struct str fqdn = world_fqdn(w, r->host, c->m->ns);
    struct known_service s = services_find(w, fqdn, c->m->ns);

    for (size_t i = 0; i < r->subsets_count && !str_has(fqdn, '*'); i++) {
        if (is_empty(w, &r->subsets[i], &s))
            WARN_AS(c, FIND_EMPTY_SUBSET, check_member(r->subsets[i].node, "labels"),
                    "no workload of %.*s has the labels of the subset \"%.*s\", so requests for it "
                    "are refused",
                    STR_ARG(fqdn), STR_ARG(r->subsets[i].name));
    }
    check_strict(w, c, r, fqdn);
}

static bool has_plaintext_port(const struct known_service *s)
{
    for (size_t i = 0; !s->is_registered && i < s->port_count; i++) {
        if (!app_is_tls(s->ports[i].protocol))
            return true;
    }
    return false;
}

void destination_rules_check_wider(struct world *w, const struct check *c, const struct object *o)
{
    struct multimap_list wildcards = multimap_get(&w->index->policies, STR("*"));
    const struct destination_rule *own = o->spec;
    struct known_service s;

    /* A rule with any settings of TLS has decided for itself. */
    if (wildcards.count == 0 || str_has(own->host, '*') || protection_is_in(o) ||
        (own->traffic_policy && own->traffic_policy->tls))
        return;
    s = services_find(w, world_fqdn(w, own->host, c->m->ns), c->m->ns);
    for (const struct object *wider; world_may_search(w, 1) && (wider = pop_last(&wildcards));) {
        const struct destination_rule *r = wider->spec;

        if (!r->traffic_policy || !protection_originates_tls(r->traffic_policy->tls) ||
            r->workload_selector || !match_host(r->host, s.fqdn) || !has_plaintext_port(&s) ||
            !(str_eq(wider->meta.ns, c->m->ns) || str_eq(wider->meta.ns, w->root_namespace)))
            continue;
        UNSAFE(c, FIND_NO_EFFECT, check_member(own->node, "host"),
               "this rule takes the place of %.*s for %.*s, so those calls lose their TLS",
               STR_ARG(object_label(&w->scratch, &wider->meta)), STR_ARG(s.fqdn))
            ->hint = STR("repeat tls here, or write tls.mode DISABLE");
        return;
    }
}

/* ---- TLS in subsets ---- */

bool destination_rules_subset_encrypts(const struct destination_rule *r)
{
    for (size_t i = 0; i < r->subsets_count; i++) {
        if (protection_policy_encrypts(r->subsets[i].traffic_policy))
            return true;
    }
    return false;
}

/* What is not examined counts as such a destination. */
static bool has_subset_of(struct world *w, const struct rule_destination *list, size_t count,
                          struct str ns, struct str fqdn)
{
    for (size_t i = 0; i < count; i++) {
        const struct destination *d = &list[i].destination;

        if (!world_may_search(w, d->subset.n ? 16 : 1) ||
            (d->subset.n > 0 && match_host_covers(fqdn, world_fqdn(w, d->host, ns))))
            return true;
    }
    return false;
}

static bool chooses_subset(struct world *w, const struct object *o, struct str fqdn)
{
    const struct virtual_service *vs = o->spec;
    bool does = false;

    for (size_t i = 0; i < vs->http_count && !does; i++)
        does = has_subset_of(w, vs->http[i].route, vs->http[i].route_count, o->meta.ns, fqdn);
    for (size_t i = 0; i < vs->tcp_count && !does; i++)
        does = has_subset_of(w, vs->tcp[i].route, vs->tcp[i].route_count, o->meta.ns, fqdn);
    for (size_t i = 0; i < vs->tls_count && !does; i++)
        does = has_subset_of(w, vs->tls[i].route, vs->tls[i].route_count, o->meta.ns, fqdn);
    return does;
}

void destination_rules_check_subsets(struct world *w, const struct check *c, const struct object *o)
{
    const struct destination_rule *r = o->spec;
    struct related routes = {.arena = &w->scratch};
    struct known_service s;

    /* A rule with any settings of TLS for the host has decided for itself. */
    if (world_is_partial(w) || !destination_rules_subset_encrypts(r) ||
        protection_policy_encrypts(r->traffic_policy) ||
        (r->traffic_policy && r->traffic_policy->tls))
        return;
    s = services_find(w, world_fqdn(w, r->host, c->m->ns), c->m->ns);
    if (!has_plaintext_port(&s))
        return;
    related_add(&routes, w->index, RELATED_DESTINATION, s.fqdn);
    for (size_t i = 0; i < routes.list.count; i++) {
        if (chooses_subset(w, routes.list.items[i], s.fqdn))
            return;
    }
    UNSAFE(c, FIND_NO_EFFECT, check_member(r->node, "subsets"),
           "only subsets have TLS, and no route chooses one, so calls to %.*s are in plaintext",
           STR_ARG(s.fqdn))
        ->hint = STR("move tls to trafficPolicy, or apply the VirtualService together with this");
}
