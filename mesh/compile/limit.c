/* RateLimits as limits of listeners. Those of one workload share their buckets, whatever listener a request comes to; two
 * workloads of a host never do. */
#include "mesh/compile/parts.h"
#include "mesh/compile/shared_port.h"

#include "mesh/catalog/catalog.h"
#include "mesh/kinds/rate_limit.h"

static enum limit_key key_of(const struct rate_limit_key *k)
{
    if (!k)
        return LIMIT_KEY_NONE;
    if (k->header.n)
        return LIMIT_KEY_HEADER;
    if (k->claim.n)
        return LIMIT_KEY_CLAIM;
    return k->principal ? LIMIT_KEY_PRINCIPAL : LIMIT_KEY_ADDRESS;
}

/* Buckets that are kept by something else, or in a table of another size, are others. */
static struct str bucket_name(struct arena *a, const struct local_service *s, const struct limit *l)
{
    static const char *const kinds[] = {"all", "address", "principal", "header", "claim"};

    return arena_printf(a, "%.*s %.*s %.*s %s:%.*s/%u", STR_ARG(s->key), STR_ARG(l->object), STR_ARG(l->name),
                        kinds[l->key], STR_ARG(l->header), l->keys_max);
}

static void fill(struct arena *a, const struct local_service *s, const struct object *o,
                 const struct rate_limit_rule *from, struct limit *l)
{
    l->object = compile_join(a, o->meta.ns, o->meta.name);
    l->name = arena_str(a, from->name);
    l->rule = arena_str(a, from->route);
    l->path_prefix = arena_str(a, from->path_prefix);
    l->key = key_of(from->key);
    if (l->key == LIMIT_KEY_HEADER)
        l->header = arena_lower(a, from->key->header);
    if (l->key == LIMIT_KEY_CLAIM)
        l->header = arena_str(a, from->key->claim);
    l->requests = from->requests;
    l->burst = from->burst;
    l->interval_ns = from->interval_ns;
    l->keys_max = l->key == LIMIT_KEY_NONE ? 1 : from->keys_max;
    l->status = from->status;
    l->has_headers = from->headers == RATE_LIMIT_HEADERS_ON;
    l->bucket = bucket_name(a, s, l);
}

/* The instances divide the range from 0 to 1 in the order of their addresses. */
struct share {
    double from, to;
};

/* The part of the service's calls that comes to this host, by the weights of the instances that the document selects. A host
 * that callers do not use now counts itself in, for the calls that still come. */
static struct share share_of(const struct compiler *b, const struct rate_limit *r, const struct local_service *s)
{
    double own = 0, others = 0, before = 0;

    reuse_forbid(b->reuse);
    for (size_t i = 0; i < b->self->service_count; i++) {
        const struct local_service *x = &b->self->services[i];

        if (str_eq(x->key, s->key) && labels_match(&x->labels, &r->target.selector.labels))
            own += MAX(x->weight, 1u);
    }
    for (size_t i = 0; i < b->c->workload_count; i++) {
        const struct workload *w = b->c->workloads[i];

        /* other networks' instances appear only as gateways */
        if (str_eq(w->service, s->key) && (w->host.n || w->is_gateway) && !w->withdrawn.n && !w->is_last_resort &&
            !addr_same_ip(&w->address, &b->self->address) && labels_match(&w->labels, &r->target.selector.labels)) {
            others += w->weight;
            before += addr_order(&w->address, &b->self->address) < 0 ? w->weight : 0;
        }
    }
    return own > 0 ? (struct share){before / (own + others), (before + own) / (own + others)} : (struct share){0, 1};
}

/* A longer interval keeps a fraction of a request exact. Rounding the bounds, and not their distance, keeps the sum of the bursts. */
static void take_share(struct arena *a, const struct local_service *s, struct share share, struct limit *l)
{
    l->shared_by = arena_str(a, s->key);
    l->interval_ns = (int64_t)MIN((double)l->interval_ns / (share.to - share.from), (double)(INT64_MAX / 2));
    l->burst = MAX((uint32_t)(l->burst * share.to + 0.5) - (uint32_t)(l->burst * share.from + 0.5), 1u);
}

static bool selects(const struct object *o, const struct shared_port *port)
{
    const struct rate_limit *r = o->spec;

    return shared_port_is_target(port, o->meta.ns, &r->target);
}

void compile_limits(struct compiler *b, const struct local_service *s, struct listener *l)
{
    const struct shared_port port = shared_port_of(b, s);
    struct arena *a = &l->part.arena;
    size_t count = 0;

    for (size_t i = 0; i < b->limit_count; i++) {
        if (selects(b->limits[i], &port))
            count += ((const struct rate_limit *)b->limits[i]->spec)->limits_count;
    }
    if (count == 0)
        return;
    l->limits = ARENA_ARRAY(a, count, struct limit);
    for (size_t i = 0; i < b->limit_count; i++) {
        const struct rate_limit *r = b->limits[i]->spec;

        for (size_t k = 0; selects(b->limits[i], &port) && k < r->limits_count; k++) {
            struct limit *made = &l->limits[l->limit_count++];

            fill(a, s, b->limits[i], &r->limits[k], made);
            if (r->limits[k].scope == RATE_LIMIT_SERVICE)
                take_share(a, s, share_of(b, r, s), made);
        }
    }
}
