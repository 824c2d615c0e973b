/* A worker's views of clusters: which endpoints it may choose from, and what belongs to the cluster
 * on that worker. */
#include "mesh/base/mem.h"
#include "mesh/snapshot/member_table.h"
#include "mesh/snapshot/snapshot.h"
#include "proxy/upstream/cluster.h"
#include "proxy/upstream/health/role_loss.h"

/* ---- what is shown ---- */

struct shown_set *shown_set_new(struct cluster_table *t, struct str cluster,
                                struct endpoint_set *set)
{
    struct shown_set *s = MEM_NEW(struct shown_set);

    s->refs = 1;
    s->set = part_ref(set);
    s->blocks = mem_array(set->count + set->withdrawn_count, sizeof(*s->blocks));
    cluster_blocks(t, cluster, set, s->blocks);
    return s;
}

void shown_set_unref(struct shown_set *s)
{
    if (!s || --s->refs > 0)
        return;
    for (size_t i = 0; i < s->set->count + s->set->withdrawn_count; i++)
        endpoint_block_unref(s->blocks[i]);
    part_unref(s->set);
    mem_free(s->blocks);
    mem_free(s);
}

static void view_clear(struct cluster_view *v)
{
    balance_levels_done(&v->levels);
    mem_free(v->use);
    shown_set_unref(v->shown);
    v->use = NULL;
    v->shown = NULL;
    v->blocks = NULL;
    v->set = NULL;
}

/* Have the endpoints that are not in `next` warm up again if they return. */
static void forget_warmth(const struct cluster_view *v, const struct endpoint_set *next)
{
    for (size_t i = 0; v->set && next->warmup.for_ms > 0 && i < v->set->count; i++) {
        if (!endpoint_set_has(next, &v->set->endpoints[i].addr))
            RELAXED_SET(v->blocks[i]->since_ms, 0);
    }
}

/* Takes the reference to `next`. */
static void show(struct cluster_view *v, struct shown_set *next, int64_t now_ms)
{
    struct endpoint_set *set = next->set;

    forget_warmth(v, set);
    view_clear(v);
    v->shown = next;
    v->set = set;
    v->blocks = v->shown->blocks;
    v->use = mem_array(set->count, sizeof(*v->use));
    for (size_t i = 0; i < set->count; i++) {
        long long unseen = 0;

        (void)atomic_compare_exchange_strong(&v->blocks[i]->since_ms, &unseen,
                                             MAX(now_ms, (int64_t)1));
        endpoint_set_mark(v->blocks[i], set->endpoints[i].marked_until_ms, now_ms);
    }
    endpoint_uses_reset(v);
    found_holders_note(v->table, v->breaker->name, v->listed);
}

void cluster_view_show(struct cluster_view *v, struct cluster_table *t, struct endpoint_set *set,
                       int64_t now_ms)
{
    struct shown_set *before = v->listed, *next;

    if (before && before->set == set)
        return;
    v->listed = shown_set_new(t, v->breaker->name, set);
    if (before)
        withdrawn_follow_server(before, v->listed, withdrawn_is_server_informed(t, now_ms));
    else
        found_holders_recall(t, v->breaker->name, v->listed);
    next = withdrawn_correct(v->listed, NULL);
    role_loss_suspect(v, t, next->set, now_ms);
    show(v, next, now_ms);
    shown_set_unref(before);
}

void cluster_view_correct(struct cluster_view *v, int64_t now_ms)
{
    struct shown_set *next = v->listed ? withdrawn_correct(v->listed, v->shown) : NULL;

    if (next)
        show(v, next, now_ms);
}

/* ---- views ---- */

static void show_newest(struct cluster_view *v, struct cluster_table *t, const struct cluster *c,
                        int64_t now_ms)
{
    struct endpoint_set *set = cluster_endpoints_now(t, c);

    if (set)
        cluster_view_show(v, t, set, now_ms);
    part_unref(set);
}

struct cluster_view *cluster_view_get(struct map *views, struct cluster_table *t,
                                      const struct cluster *c, uint64_t seed, int64_t now_ms)
{
    struct cluster_view *v = map_get(views, c->name);

    if (!v) {
        v = MEM_NEW(struct cluster_view);
        v->table = t;
        v->breaker = cluster_breaker(t, c->name);
        v->outlier_detector = cluster_detector(t, c->name);
        v->cursor = seed >> 8;
        list_init(&v->young_calls);
        list_init(&v->queue);
        list_init(&v->idle);
        list_init(&v->waiting_clusters);
        list_init(&v->deferred);
        list_init(&v->deferring_clusters);
        map_put(views, c->name, v);
    }
    v->now_ms = now_ms;
    if (!v->set && c->endpoints)
        show_newest(v, t, c, now_ms);
    return v;
}

struct endpoint_block *cluster_view_here(struct cluster_view *v, struct cluster_table *t,
                                         const struct cluster *c)
{
    if (!v->here || !addr_eq(&v->here_addr, &c->local)) {
        endpoint_block_unref(v->here);
        v->here = cluster_block(t, c->name, &c->local);
        v->here_addr = c->local;
    }
    return v->here;
}

static void view_free(struct cluster_view *v)
{
    while (!list_is_empty(&v->young_calls)) /* they may outlive the view */
        list_remove(v->young_calls.next);
    view_clear(v);
    shown_set_unref(v->listed);
    endpoint_block_unref(v->here);
    breaker_unref(v->breaker);
    outlier_detector_unref(v->outlier_detector);
    mem_free(v);
}

void cluster_views_apply(struct map *views, struct cluster_table *t, const struct snapshot *s,
                         int64_t now_ms)
{
    struct map_entry *e;

    for (size_t i = 0; (e = map_each(views, &i));) {
        struct cluster_view *v = e->value;
        const struct cluster *c = snapshot_cluster(s, v->breaker->name);

        if (c) {
            show_newest(v, t, c, now_ms);
        } else if (v->users == 0) {
            map_del(views, e->key);
            view_free(v);
        }
    }
}

void cluster_views_refresh(struct map *views, const struct snapshot *s, int64_t now_ms)
{
    struct map_entry *e;

    for (size_t i = 0; (e = map_each(views, &i));) {
        struct cluster_view *v = e->value;
        const struct cluster *c = snapshot_cluster(s, v->breaker->name);

        if (c)
            endpoint_uses_refresh(v, c, now_ms);
    }
}

void cluster_views_done(struct map *views)
{
    struct map_entry *e;

    for (size_t i = 0; (e = map_each(views, &i));)
        view_free(e->value);
    map_done(views);
}
