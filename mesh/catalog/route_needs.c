#include "mesh/catalog/route_needs.h"

#include "mesh/base/array.h"
#include "mesh/catalog/parts.h"
#include "mesh/kinds/destination_rule.h"
#include "mesh/kinds/kinds.h"
#include "mesh/kinds/object.h"
#include "mesh/kinds/virtual_service.h"

struct search {
    const struct catalog *catalog;
    const struct instance_choice *choice;
    const struct object *route;
    struct arena *arena;
    struct map concerned;     /* the key of a service -> the service; or the search, if it is not */
    struct map subsets;       /* by subset_key() */
    struct map counted;       /* the set of the names of groups */
    struct route_needs found; /* on the heap */
    size_t room;
};

bool instance_choice_has(const struct instance_choice *choice, const struct workload *w)
{
    const struct local_service s = {.ns = w->ns, .name = w->name, .instance = w->instance};

    return str_eq(w->host_id, choice->host_id) &&
           (choice->name.service.n == 0 || service_name_is(&choice->name, &s));
}

/* `ns` is that of the DestinationRule. */
static struct str subset_key(const struct search *x, const struct service *s, struct str ns,
                             struct str name)
{
    return arena_printf(x->arena, "%.*s %.*s %.*s", STR_ARG(s->key), STR_ARG(ns), STR_ARG(name));
}

static void index_subsets(struct search *x, const struct service *s)
{
    struct concerned rules = catalog_rules_of(x->catalog, s->fqdn);
    const struct object *o;

    while ((o = catalog_next_rule(&rules))) {
        const struct destination_rule *r = o->spec;

        for (size_t i = 0; o->meta.kind->id == KIND_DESTINATION_RULE && i < r->subsets_count; i++)
            (void)map_put(&x->subsets, subset_key(x, s, o->meta.ns, r->subsets[i].name),
                          &r->subsets[i]);
    }
}

static bool is_concerned(struct search *x, struct service *s)
{
    const void *known = map_get(&x->concerned, s->key);
    bool is = x->choice->name.service.n > 0 && str_eq(s->ns, x->choice->name.ns);

    if (known)
        return known == s;
    for (size_t i = 0; !is && i < s->workload_count; i++)
        is = instance_choice_has(x->choice, s->workloads[i]);
    (void)map_put(&x->concerned, s->key, is ? (void *)s : (void *)x);
    if (is)
        index_subsets(x, s);
    return is;
}

/* The namespaces are in the order in which a caller looks for its DestinationRule. */
static const struct subset *find_subset(const struct search *x, const struct service *s,
                                        struct str name)
{
    const struct str places[] = {x->route->meta.ns, s->ns, x->catalog->root_namespace};
    const struct subset *found = NULL;

    for (size_t i = 0; !found && i < COUNT(places); i++)
        found = map_get(&x->subsets, subset_key(x, s, places[i], name));
    return found;
}

static struct labels labels_of(const struct search *x, const struct service *s,
                               const struct labels *subset)
{
    const struct object *o = catalog_object(x->catalog, KIND_SERVICE, s->ns, s->name);
    const struct labels *selector = o ? catalog_service_selector(o) : NULL;
    struct labels all = {.count = subset->count + (selector ? selector->count : 0)};

    all.items = ARENA_ARRAY(x->arena, all.count + 1, struct label);
    for (size_t i = 0; i < subset->count; i++)
        all.items[i] = subset->items[i];
    for (size_t i = 0; selector && i < selector->count; i++)
        all.items[subset->count + i] = selector->items[i];
    return all;
}

/* A registered service as a whole is no group: its last instance counts with or without routes. */
static void count_group(struct search *x, const struct service *s, const struct labels *subset,
                        struct str name)
{
    struct route_need need = {.name = name};
    bool is_whole = subset->count == 0 && str_eq(s->name, x->choice->name.service);

    for (size_t i = 0; i < s->workload_count; i++) {
        const struct workload *w = s->workloads[i];

        if (!labels_match(&w->labels, subset))
            continue;
        if (instance_choice_has(x->choice, w)) {
            need.chosen++;
            need.chosen_used += w->withdrawn.n == 0;
            is_whole |= subset->count == 0 && str_eq(w->name, s->name);
        } else if (w->withdrawn.n == 0) {
            need.serving += !w->is_last_resort;
            need.deploying += w->is_deploying;
        }
    }
    if (is_whole || (need.chosen == 0 && need.serving > 0))
        return;
    need.route = object_label(x->arena, &x->route->meta);
    need.labels = labels_of(x, s, subset);
    ARRAY_PUSH(x->found.items, x->found.count, x->room, need);
}

static void check_destination(struct search *x, const struct destination *d)
{
    struct arena *a = x->arena;
    const struct str fqdn =
        arena_lower(a, model_fqdn(a, d->host, x->route->meta.ns, x->catalog->domain));

    for (struct service *s = map_get(&x->catalog->services_by_fqdn, fqdn); s; s = s->same_name) {
        const struct subset *subset;
        struct str name;

        if (!is_concerned(x, s))
            continue;
        subset = d->subset.n ? find_subset(x, s, d->subset) : &(const struct subset){0};
        name = arena_printf(a, "%s%.*s%s%.*s/%.*s", d->subset.n ? "the subset " : "",
                            STR_ARG(d->subset), d->subset.n ? " of " : "", STR_ARG(s->ns),
                            STR_ARG(s->name));
        if (subset && !map_put(&x->counted, name, x))
            count_group(x, s, &subset->labels, name);
    }
}

/* If all weights are 0, each destination gets calls. */
static void check_rule(struct search *x, const struct rule_destination *list, size_t count)
{
    bool has_weights = false;

    for (size_t i = 0; i < count; i++)
        has_weights |= list[i].weight > 0;
    for (size_t i = 0; i < count; i++) {
        if (list[i].weight > 0 || !has_weights)
            check_destination(x, &list[i].destination);
    }
}

static void check_rules(struct search *x, const struct virtual_service *vs)
{
    for (size_t i = 0; i < vs->http_count; i++)
        check_rule(x, vs->http[i].route, vs->http[i].route_count);
    for (size_t i = 0; i < vs->tls_count; i++)
        check_rule(x, vs->tls[i].route, vs->tls[i].route_count);
    for (size_t i = 0; i < vs->tcp_count; i++)
        check_rule(x, vs->tcp[i].route, vs->tcp[i].route_count);
}

struct route_needs route_needs_find(const struct catalog *c, const struct instance_choice *choice,
                                    struct arena *a)
{
    struct search x = {.catalog = c, .choice = choice, .arena = a};
    struct route_needs all;

    for (size_t i = 0; i < c->object_count; i++) {
        x.route = c->objects[i];
        if (x.route->meta.kind->id == KIND_VIRTUAL_SERVICE)
            check_rules(&x, x.route->spec);
    }
    map_done(&x.concerned);
    map_done(&x.subsets);
    map_done(&x.counted);
    all = (struct route_needs){ARENA_ARRAY(a, x.found.count + 1, struct route_need), x.found.count};
    for (size_t i = 0; i < all.count; i++)
        all.items[i] = x.found.items[i];
    mem_free(x.found.items);
    return all;
}
