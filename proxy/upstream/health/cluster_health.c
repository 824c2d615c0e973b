/* Only existing counters are visited: a host may know thousands of services and call a few. */
#include "proxy/upstream/health/cluster_health.h"

#include "mesh/base/arena.h"
#include "mesh/snapshot/snapshot.h"
#include "proxy/upstream/cluster.h"
#include "proxy/upstream/outlier.h"

struct cluster_health_search {
    struct arena arena;
    struct map found; /* name of a cluster -> struct cluster_health */
    int64_t now_ms;
};

#define LASTING_MS 10000 /* a shorter fault is not worth a note */
#define RECENT_MS  60000

static bool is_fault_lasting(const struct endpoint_block *b, int64_t now_ms)
{
    return now_ms - RELAXED_GET(b->adaptive.since_ms) >= LASTING_MS &&
           now_ms - RELAXED_GET(b->health.resting_since_ms) < RECENT_MS;
}

static bool may_use_unhealthy(const struct snapshot *s, struct str cluster)
{
    const struct cluster *c = s ? snapshot_cluster(s, cluster) : NULL;

    return c && c->outlier.min_health_percent > 0;
}

/* `key`: "cluster\naddress". */
static void add_block(struct cluster_health_search *s, const struct snapshot *snapshot,
                      struct str key, const struct endpoint_block *b)
{
    unsigned causes = endpoint_causes(b, CAUSES_ALL, s->now_ms);
    bool is_out = causes & CAUSE_EJECTED, is_lost = causes & CAUSE_LOST;
    bool is_unreachable = !is_out && (is_lost || RELAXED_GET(b->health.failed_connects) > 0);
    bool is_avoided = !is_out && !is_unreachable && (causes & CAUSES_ADAPTIVE) &&
                      !(causes & CAUSE_MARKED) && /* the servers report that once for all hosts */
                      is_fault_lasting(b, s->now_ms);
    uint64_t failed_connects = atomic_load_explicit(&b->connect_failures, memory_order_relaxed);
    struct cluster_health *h;
    struct str name;

    /* no view has the endpoint any more */
    if (atomic_load_explicit(&b->refs, memory_order_relaxed) < 2 || !str_cut(&key, '\n', &name))
        return;
    if (b->withdrawn.is_by_server) /* which reports that itself */
        return;
    if (!is_out && !is_lost && !is_avoided && failed_connects == 0 &&
        !may_use_unhealthy(snapshot, name))
        return;
    h = map_get(&s->found, name);
    if (!h) {
        h = ARENA_NEW(&s->arena, struct cluster_health);
        map_put(&s->found, name, h);
    }
    h->ejected += is_out;
    h->unreachable += is_unreachable;
    h->avoided += is_avoided;
    h->failed_connects += failed_connects;
}

static void count_endpoints(struct cluster_table *t, struct cluster_health *h)
{
    struct endpoint_set *set = cluster_endpoints_now(t, h->cluster);

    h->endpoints = set ? set->count : 1;
    for (size_t i = 0; set && i < set->count; i++)
        h->unhealthy += set->endpoints[i].is_unhealthy;
    part_unref(set);
}

void cluster_health(struct cluster_table *t, const struct snapshot *s, int64_t now_ms,
                    cluster_health_fn *fn, void *arg)
{
    struct cluster_health_search search = {.now_ms = now_ms};
    const struct map_entry *e;

    arena_init(&search.arena);
    map_init(&search.found);
    (void)pthread_mutex_lock(&t->lock);
    for (size_t i = 0; (e = map_each(&t->blocks, &i));)
        add_block(&search, s, e->key, e->value);
    (void)pthread_mutex_unlock(&t->lock);
    for (size_t i = 0; s && (e = map_each(&search.found, &i));) {
        struct cluster_health *h = e->value;

        h->cluster = snapshot_cluster(s, e->key);
        if (!h->cluster)
            continue;
        count_endpoints(t, h);
        if (!h->cluster->is_adaptive || h->endpoints < 2)
            h->avoided = 0;
        fn(arg, h);
    }
    map_done(&search.found);
    arena_done(&search.arena);
}

void cluster_calls(struct cluster_table *t, const struct snapshot *s, cluster_calls_fn *fn,
                   void *arg)
{
    const struct map_entry *e;

    (void)pthread_mutex_lock(&t->lock);
    for (size_t i = 0; s && (e = map_each(&t->blocks, &i));) {
        const struct endpoint_block *b = e->value;
        uint64_t begun = atomic_load_explicit(&b->total, memory_order_relaxed);
        struct str key = e->key, name;
        const struct cluster *c =
            begun > 0 && str_cut(&key, '\n', &name) ? snapshot_cluster(s, name) : NULL;

        if (c)
            fn(arg, c, begun, atomic_load_explicit(&b->active, memory_order_relaxed));
    }
    (void)pthread_mutex_unlock(&t->lock);
}
