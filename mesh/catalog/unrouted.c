#include "mesh/catalog/unrouted.h"

#include "mesh/catalog/parts.h"
#include "mesh/kinds/destination_rule.h"
#include "mesh/kinds/kinds.h"
#include "mesh/kinds/object.h"
#include "mesh/kinds/virtual_service.h"

struct search {
    const struct catalog *catalog;
    struct arena *arena;
    struct map checked; /* the set of the keys of services */
    struct unrouted found;
};

static bool is_in_subset(const struct catalog *c, const struct service *s, const struct workload *w)
{
    struct concerned rules = catalog_rules_of(c, s->fqdn);

    for (const struct object *o; (o = catalog_next_rule(&rules));) {
        const struct destination_rule *r = o->spec;

        for (size_t i = 0; o->meta.kind->id == KIND_DESTINATION_RULE && i < r->subsets_count; i++) {
            if (labels_match(&w->labels, &r->subsets[i].labels))
                return true;
        }
    }
    return false;
}

static void check_destination(struct search *x, const struct object *route,
                              const struct destination *d)
{
    const struct str fqdn =
        arena_lower(x->arena, model_fqdn(x->arena, d->host, route->meta.ns, x->catalog->domain));

    for (struct service *s = map_get(&x->catalog->services_by_fqdn, fqdn); s; s = s->same_name) {
        if (map_put(&x->checked, s->key, x))
            continue;
        for (size_t i = 0; !x->found.workload && i < s->workload_count; i++) {
            if (s->workloads[i]->host.n && !is_in_subset(x->catalog, s, s->workloads[i]))
                x->found = (struct unrouted){s->workloads[i], s, route};
        }
    }
}

/* Only HTTP rules count, as for a rollout. */
static bool has_only_subsets(const struct virtual_service *vs)
{
    for (size_t i = 0; i < vs->http_count; i++) {
        for (size_t k = 0; k < vs->http[i].route_count; k++) {
            if (vs->http[i].route[k].destination.subset.n == 0)
                return false;
        }
    }
    return vs->tcp_count + vs->tls_count == 0;
}

static void check_route(struct search *x, const struct object *route)
{
    const struct virtual_service *vs = route->spec;

    if (!has_only_subsets(vs))
        return;
    for (size_t i = 0; i < vs->http_count; i++) {
        for (size_t k = 0; k < vs->http[i].route_count; k++)
            check_destination(x, route, &vs->http[i].route[k].destination);
    }
}

struct unrouted unrouted_find(const struct catalog *c, struct arena *a)
{
    struct search x = {.catalog = c, .arena = a};

    for (size_t i = 0; !x.found.workload && i < c->object_count; i++) {
        if (c->objects[i]->meta.kind->id == KIND_VIRTUAL_SERVICE)
            check_route(&x, c->objects[i]);
    }
    map_done(&x.checked);
    return x.found;
}
