/* RateLimits against the routes that they name. */
#include "mesh/analysis/parts.h"

#include "mesh/kinds/gateway.h"
#include "mesh/kinds/rate_limit.h"
#include "mesh/kinds/virtual_service.h"

static bool has_gateway(const struct str *list, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        if (!str_eq(list[i], STR("mesh")))
            return true;
    }
    return false;
}

static bool is_at_gateway(const struct virtual_service *vs, const struct http_rule *r)
{
    for (size_t i = 0; i < r->match_count; i++) {
        if (has_gateway(r->match[i].gateways, r->match[i].gateways_count))
            return true;
    }
    return has_gateway(vs->gateways, vs->gateways_count);
}

/* Rules of a delegate are called "ROOT-OWN", where both have a name. */
static bool is_delegate_rule(const struct virtual_service *vs, const struct http_rule *r,
                             struct str name)
{
    return vs->hosts_count == 0 && r->name.n && str_ends(name, r->name);
}

static bool has_route(const struct world *w, struct str name)
{
    struct multimap_list all = world_of_kind(w, KIND_VIRTUAL_SERVICE);
    const struct object *o;

    while ((o = pop_last(&all))) {
        const struct virtual_service *vs = o->spec;

        for (size_t k = 0; k < vs->http_count; k++) {
            const struct http_rule *r = &vs->http[k];

            if (is_delegate_rule(vs, r, name) ||
                (str_eq(r->name, name) && (r->delegate || is_at_gateway(vs, r))))
                return true;
        }
    }
    return false;
}

/* Until a gateway has its first routes, the one that a limit names may be yet to come. */
static bool has_gateway_routes(const struct world *w)
{
    struct multimap_list all = world_of_kind(w, KIND_VIRTUAL_SERVICE);

    for (const struct object *o; (o = pop_last(&all));) {
        const struct virtual_service *vs = o->spec;

        if (vs->http_count > 0 && has_gateway(vs->gateways, vs->gateways_count))
            return true;
    }
    return false;
}

static bool selects_gateway(struct world *w, const struct object *o)
{
    const struct policy_target *t = &((const struct rate_limit *)o->spec)->target;
    struct workload_query q = selectors_query(w, o);

    q.roles = ROLE_OF_GATEWAY;
    return policy_target_at(t, 0) ? policy_target_has_gateway(t) : workloads_first(w, q) != NULL;
}

/* For a published site, sites_check() reports the rules that lack their limit instead. */
static bool needs_its_routes(struct world *w, const struct object *o)
{
    return !world_is_partial(w) && labels_get(&o->meta.labels, STR(SITE_LABEL)).n == 0 &&
           selects_gateway(w, o) && has_gateway_routes(w);
}

/* Count the workloads of a role that the limit names by their labels. */
static size_t count_named(struct world *w, const struct object *o, enum workload_role role)
{
    struct workload_query q = selectors_query(w, o);
    struct selection s;
    size_t count = 0;

    if (q.labels->count == 0)
        return 0;
    q.roles = role;
    for (s = workloads_select(w, q); selection_next(&s);)
        count++;
    return count;
}

static bool is_for_services_only(struct world *w, const struct object *o)
{
    const struct policy_target *t = &((const struct rate_limit *)o->spec)->target;

    return !selects_gateway(w, o) &&
           (policy_target_at(t, 0) || count_named(w, o, ROLE_OF_SERVICE) > 0);
}

static bool verifies_tokens(const struct world *w, struct str ns)
{
    struct multimap_list all = world_of_kind(w, KIND_REQUEST_AUTHENTICATION);

    for (const struct object *o; (o = pop_last(&all));) {
        if (str_eq(o->meta.ns, ns) || str_eq(o->meta.ns, w->root_namespace) ||
            str_eq(ns, w->root_namespace))
            return true;
    }
    return world_is_partial(w);
}

void rate_limits_check(struct world *w, const struct check *c, const struct object *o)
{
    const struct rate_limit *r = o->spec;

    for (size_t i = 0; i < r->limits_count; i++) {
        const struct rate_limit_rule *l = &r->limits[i];

        if (l->scope == RATE_LIMIT_SERVICE && selects_gateway(w, o))
            UNSAFE_IF(
                count_named(w, o, ROLE_OF_GATEWAY) > 1, c, FIND_NO_EFFECT,
                check_member(l->node, "scope"),
                "gateways do not share a limit: each lets %u requests pass; divide the number "
                "by that of the gateways, or limit the service behind them",
                l->requests);
        if (l->key && l->key->claim.n > 0 && !verifies_tokens(w, o->meta.ns))
            WARN_AS(
                c, FIND_NO_EFFECT, l->key->node,
                "no RequestAuthentication verifies tokens here, so all requests share one bucket");
        if (l->route.n && is_for_services_only(w, o))
            UNSAFE(
                c, FIND_NO_TARGET, check_member(l->node, "route"),
                "only gateways have routes, and none is selected, so limit \"%.*s\" limits nothing",
                STR_ARG(l->name))
                ->hint = STR("use pathPrefix");
        else if (l->route.n && !has_route(w, l->route))
            UNSAFE_IF(
                needs_its_routes(w, o), c, FIND_NO_TARGET, check_member(l->node, "route"),
                "no http rule of this name is bound to a gateway by its VirtualService, so limit "
                "\"%.*s\" limits nothing",
                STR_ARG(l->name))
                ->hint = STR("correct the name, or apply the rule first or together with this; "
                             "workloads behind a gateway have no routes: use pathPrefix for them");
    }
}
