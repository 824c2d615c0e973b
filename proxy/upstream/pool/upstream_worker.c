/* The worker events of the upstream: a new snapshot, new endpoints, the periodic report and
 * shutdown.
 */
#include "mesh/base/mem.h"
#include "proxy/upstream/health/gone.h"
#include "proxy/upstream/hold.h"
#include "proxy/upstream/upstream_parts.h"
#include "proxy/wire/silence.h"

#define SLOW_MS 2500 /* others are tried first when connecting takes longer */

void upstream_init(struct worker *w)
{
    struct upstream_slot *slot = MEM_NEW(struct upstream_slot);

    map_init(&slot->pools);
    map_init(&slot->own_pools);
    map_init(&slot->agent_peers);
    map_init(&slot->views);
    list_init(&slot->waiting_clusters);
    list_init(&slot->deferring_clusters);
    list_init(&slot->probes);
    list_init(&slot->handshake_probes);
    list_init(&slot->holds);
    w->slots[SLOT_UPSTREAM] = slot;
}

struct cluster_view *worker_view(struct worker *w, const struct cluster *c)
{
    return cluster_view_get(&upstream_slot(w)->views, w->proxy->clusters, c, w->rng,
                            loop_now_ms(w->loop));
}

/* Abandon connects to endpoints that are gone, so that their requests can try others. Members are
 * exempt: they are called by address. `v` selects one cluster, or all if NULL. */
static void abandon_dials(struct worker *w, const struct cluster_view *v)
{
    struct list_node *next;

    for (struct list_node *at = w->upstreams.next; at != &w->upstreams; at = next) {
        struct upstream *u = CONTAINER(at, struct upstream, link);

        next = at->next;
        if (u->state < UPSTREAM_READY && u->view && (!v || u->view == v) && u->view->set &&
            !u->view->set->members && !u->is_withdrawn && !endpoint_set_has(u->view->set, &u->addr))
            upstream_abandon(u, STR("the endpoint has gone"));
    }
}

static void renew_limits(struct worker *w, const struct snapshot *s)
{
    struct list_node *next;
    struct map_entry *e;

    for (struct list_node *at = w->upstreams.next; at != &w->upstreams; at = next) {
        struct upstream *u = CONTAINER(at, struct upstream, link);
        const struct cluster *c = u->view ? snapshot_cluster(s, u->view->breaker->name) : NULL;

        next = at->next;
        if (c)
            limits_renew(u, c);
    }
    for (size_t i = 0; (e = map_each(&upstream_slot(w)->views, &i));) {
        const struct cluster *c = snapshot_cluster(s, e->key);

        if (c)
            queue_shrink(e->value, &c->limits);
    }
}

void upstream_apply(struct worker *w)
{
    upstream_trim(w);
    cluster_views_apply(&upstream_slot(w)->views, w->proxy->clusters, w->snap->root,
                        loop_now_ms(w->loop));
    abandon_dials(w, NULL);
    renew_limits(w, w->snap->root);
}

/* A view that is created later finds the endpoints in the table. */
void upstream_set_endpoints(struct worker *w, struct endpoint_set *set)
{
    struct cluster_view *v = map_get(&upstream_slot(w)->views, set->cluster);

    if (!v)
        return;
    cluster_view_show(v, w->proxy->clusters, set, loop_now_ms(w->loop));
    pools_trim(w, set->cluster);
    abandon_dials(w, v);
}

/* A silent connection takes no further request. */
static void check_silence(struct upstream *u, int64_t now_ms)
{
    int64_t silent_ms = io_silent_ms(&u->codec->io);
    bool has_endpoint = u->pool && u->pool->has_endpoint;

    if (silent_ms == 0)
        return;
    if (u->view && u->codec->streams > 0 &&
        gone_note_silence(u->view, has_endpoint ? &u->addr : NULL, &u->codec->io, silent_ms,
                          now_ms))
        io_give_up(&u->codec->io);
    if (u->state != UPSTREAM_READY || u->codec->draining)
        return;
    pool_leave(u);
    codec_drain(u->codec);
}

/* Detect slow connects, and peers that do not answer. */
static void check_liveness(struct upstream *u, int64_t now_ms)
{
    bool is_waiting =
        u->state == UPSTREAM_CONNECT || u->state == UPSTREAM_STREAM || u->state == UPSTREAM_CONFIRM;

    if (u->view && is_waiting && now_ms - u->began_ms > SLOW_MS)
        endpoint_connect_failed(u->view, &u->addr, now_ms);
    if (u->codec)
        check_silence(u, now_ms);
}

void upstream_revoke(struct worker *w)
{
    for (struct list_node *at = w->upstreams.next; at != &w->upstreams; at = at->next) {
        struct upstream *u = CONTAINER(at, struct upstream, link);
        struct io *io = u->codec ? &u->codec->io : &u->io;

        if (io_is_revoked(io))
            io_give_up(io);
    }
    peers_revoke(w);
}

/* An endpoint comes back also while its service is not called. */
static void probe_unreachable(struct worker *w)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&upstream_slot(w)->views, &i));) {
        struct cluster_view *v = e->value;

        if (v->has_unreachable)
            probes_start(w, v);
        w->needs_report |= v->has_unreachable || (v->refresh_ms > 0 && v->refresh_ms < INT64_MAX);
    }
}

void upstream_report(struct worker *w)
{
    pools_sweep(w);
    peers_sweep(w);
    for (struct list_node *at = w->upstreams.next; at != &w->upstreams; at = at->next)
        check_liveness(CONTAINER(at, struct upstream, link), loop_now_ms(w->loop));
    if (w->snap)
        cluster_views_refresh(&upstream_slot(w)->views, w->snap->root, loop_now_ms(w->loop));
    probe_unreachable(w);
}

void upstream_close_all(struct worker *w)
{
    while (!list_is_empty(&w->upstreams))
        upstream_close(CONTAINER(w->upstreams.next, struct upstream, link));
    probes_close(w);
    withdrawn_probes_close(w);
    withdrawn_delays_close(w);
    holds_close(w);
    peers_close(w);
}

void upstream_done(struct worker *w)
{
    pools_done(w);
    peers_done(w);
    cluster_views_done(&upstream_slot(w)->views);
    mem_free(upstream_slot(w));
}
