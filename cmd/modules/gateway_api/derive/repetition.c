/* What the routes repeat for their matches, hosts and listeners (mesh/document/weight.h). It is
 * counted before anything is built from them. */
#include <stdlib.h>

#include "cmd/modules/gateway_api/derive/parts.h"
#include "cmd/modules/gateway_api/derive/references.h"
#include "mesh/document/weight.h"
#include "mesh/kinds/service_entry.h"

/* Limit (Documents): Size of what the routes of the Gateway API repeat, if an earlier release has
 * stored them.
 * If exceeded: The routes that repeat most are not served, and `weft status` reports it. */
#define SERVED_REPEATED_BYTES (LIMIT_REPEATED_BYTES + (128u << 20))

/* The server keeps a document for each host of a listener. */
#define WEIGHT_OF_ATTACHMENT (WEIGHT_OF_HOST + 4096.0)

/* A prefix takes one rule for itself, and one for what lies below it. */
static size_t rules_of_match(const struct gwapi_match *m)
{
    return !m->grpc && m->path.type == GWAPI_PREFIX && actions_stem(m->path.value).n ? 2 : 1;
}

/* Add the weight of the rules at one host, and that of their parts. */
static void weigh_rules(const struct object *route, double *at_host, double *once)
{
    const struct schema *rule = schema_find(route->meta.kind->spec, STR("rules"))->message;
    const struct gwapi_route *spec = route->spec;

    for (size_t i = 0; i < spec->rules_count; i++) {
        struct gwapi_rule r = spec->rules[i];
        const double matches = weight_of_entries(rule, "matches", r.matches, r.matches_count);
        double action, count = r.matches_count == 0;

        for (size_t k = 0; k < r.matches_count; k++)
            count += (double)rules_of_match(&r.matches[k]);
        r.matches_count = 0;
        action = weight_of_message(rule, &r);
        *at_host += matches + count * (WEIGHT_OF_ROUTE + action);
        *once += matches + count * WEIGHT_OF_ROUTE + action;
    }
}

static size_t count_places(const struct derivation *d, const struct object *route,
                           const struct gwapi_parent *p)
{
    const struct source *gateway = parent_gateway(d, route, p);
    const struct object *entry = references_entry(d, route, p);
    size_t count = entry ? ((const struct service_entry *)entry->spec)->hosts_count
                         : gwapi_parent_is_service(p);
    const struct gwapi_listener *l;
    struct str host;

    for (size_t i = 0; (l = listener_at(gateway, i)); i++) {
        if (listener_verdict(d, gateway->object, l, route, p) != PARENT_ACCEPTED)
            continue;
        for (size_t k = 0; listener_next_host(l, route, &k, &host);)
            count++;
    }
    return count;
}

static void weigh(const struct derivation *d, struct source *s)
{
    const struct gwapi_route *spec = s->object->spec;
    double at_host = WEIGHT_OF_ATTACHMENT, once = WEIGHT_OF_ATTACHMENT;
    size_t places = 0;

    for (size_t i = 0; i < spec->parents_count; i++)
        places += count_places(d, s->object, &spec->parents[i]);
    weigh_rules(s->object, &at_host, &once);
    /* It is translated even if no listener takes it. */
    s->excess += weight_excess((double)MAX(places, 1) * at_host, once);
}

/* Of two that repeat as much, the younger comes first. */
static int most_first(const void *x, const void *y)
{
    const struct source *a = **(struct source * *const *)x, *b = **(struct source * *const *)y;
    struct source **const *p = x, **const *q = y;

    if (a->excess > b->excess || a->excess < b->excess)
        return a->excess > b->excess ? -1 : 1;
    return (*p < *q) - (*p > *q);
}

static void leave_out_the_largest(struct derivation *d)
{
    struct source ***order = ARENA_ARRAY(&d->arena, d->state->translated_count, struct source **);
    double served = d->excess;

    for (size_t i = 0; i < d->state->translated_count; i++)
        order[i] = &d->state->sources[i];
    qsort(order, d->state->translated_count, sizeof(*order), most_first);
    for (size_t i = 0; i < d->state->translated_count && served > SERVED_REPEATED_BYTES; i++) {
        (*order[i])->is_left_out = true;
        served -= (*order[i])->excess;
    }
}

void repetition_count(struct derivation *d)
{
    backend_tls_weigh(d);
    for (size_t i = 0; i < d->state->translated_count; i++) {
        if (kind_is_route(d->state->sources[i]->object->meta.kind->id))
            weigh(d, d->state->sources[i]);
        d->excess += d->state->sources[i]->excess;
    }
    if (d->excess > SERVED_REPEATED_BYTES)
        leave_out_the_largest(d);
}
