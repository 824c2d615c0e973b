/* Connections of a cluster are slots of its breaker. A request that gets none waits in its worker's
 * queue for the cluster; a slot may become free in any worker, so workers wake each other:
 *
 *   - who joins a queue counts itself in breaker->waiting, and only then tries once more; who frees
 *     a slot frees it first, and then looks at `waiting`. So one of the two sees the other.
 *   - an idle connection holds a slot, too: its worker closes it when others wait and it does not.
 *   - where own requests and other workers' wait, connections go to them by turns.
 *
 * A bare connection does not wait for a slot. It is deferred while TLS handshakes fill their part
 * of the memory budget, and starts when a dial of its cluster ends.
 */
#include "mesh/base/mem.h"
#include "mesh/os/problems.h"
#include "proxy/upstream/upstream_parts.h"

#define FEW_CONNECTIONS 32u /* of a cluster in a worker, with the requests that wait for them */
#define FEW_DIALS       8u  /* of a cluster in a worker, whatever other clusters do */
#define SHARE_FACTOR    8u  /* times the descriptors that are left */
#define BUDGET_PER_DIAL (256u << 10) /* so that handshakes take about a quarter of it */

struct wake {
    struct post post;
    struct worker *worker;
    struct breaker *breaker; /* referenced */
};

static unsigned waiting_elsewhere(const struct cluster_view *v)
{
    unsigned all = atomic_load(&v->breaker->waiting);

    return all > v->waiting ? all - v->waiting : 0;
}

static struct upstream *longest_idle(struct cluster_view *v)
{
    return list_is_empty(&v->idle) ? NULL : CONTAINER(v->idle.next, struct upstream, view_link);
}

static void do_wake(struct post *p)
{
    struct wake *k = CONTAINER(p, struct wake, post);
    struct worker *w = k->worker;
    struct cluster_view *v = w->stopping ? NULL : map_get(&upstream_slot(w)->views, k->breaker->name);

    if (v && v->breaker == k->breaker) {
        struct upstream *idle = longest_idle(v);

        if (v->waiting > 0)
            worker_serve(w);
        else if (idle && waiting_elsewhere(v) > 0)
            upstream_close(idle);
    }
    breaker_unref(k->breaker);
    mem_free(k);
}

static void wake_others(struct worker *w, struct breaker *b)
{
    for (size_t i = 0; i < w->proxy->worker_count; i++) {
        struct worker *to = &w->proxy->workers[i];
        struct wake *k;

        if (to == w)
            continue;
        k = MEM_NEW(struct wake);
        *k = (struct wake){.post.fn = do_wake, .worker = to, .breaker = breaker_ref(b)};
        loop_post(to->loop, &k->post);
    }
}

/* ---- slots ---- */

static bool has_too_many_dials(const struct worker *w)
{
    return upstream_slot(w)->dials > w->watch.budget.limit / BUDGET_PER_DIAL;
}

/* Requests by HTTP/2 can each need a connection, far more than there is memory or descriptors for.
 * A cluster that has many leaves some room to the others. The descriptor of a bare connection has
 * been admitted with its client's. */
static bool has_resources(const struct upstream_wait *wait)
{
    struct worker *w = wait->worker;
    uint64_t held = wait->view->users - wait->view->waiting;
    uint64_t room = 2 * (uint64_t)w->proxy->admission.per_worker, used;

    if (!wait->pool || held <= FEW_CONNECTIONS)
        return true;
    if (has_too_many_dials(w))
        return false;
    used = atomic_load_explicit(&w->load, memory_order_relaxed) +
           atomic_load_explicit(&w->live.tunnels, memory_order_relaxed) +
           atomic_load_explicit(&w->live.upstreams, memory_order_relaxed);
    return held <= SHARE_FACTOR * (room - MIN(room, used)) && overload_admits_connection(w, false);
}

static bool take_slot(const struct upstream_wait *wait, const struct cluster_limits *l)
{
    struct cluster_view *v = wait->view;
    struct upstream *idle;

    if (has_resources(wait) && breaker_take(v->breaker, BREAKER_CONNECTIONS, l))
        return true;
    idle = longest_idle(v);
    if (!idle)
        return false;
    upstream_close(idle);
    return breaker_take(v->breaker, BREAKER_CONNECTIONS, l);
}

void queue_shrink(struct cluster_view *v, const struct cluster_limits *l)
{
    struct upstream *idle;

    while (l->connections > 0 && atomic_load(&v->breaker->now[BREAKER_CONNECTIONS]) > l->connections &&
           (idle = longest_idle(v)))
        upstream_close(idle);
}

void upstream_gone(struct worker *w, struct cluster_view *v)
{
    breaker_leave(v->breaker, BREAKER_CONNECTIONS);
    if (v->waiting > 0)
        worker_serve(w);
    if (waiting_elsewhere(v) > 0)
        wake_others(w, v->breaker);
    v->users--;
}

/* ---- the queue ---- */

static void join(struct upstream_wait *wait)
{
    struct cluster_view *v = wait->view;
    struct worker *w = wait->worker;

    list_push(&v->queue, &wait->link);
    wait->is_queued = true;
    wait->pool->waiters++;
    if (v->waiting++ == 0)
        list_push(&upstream_slot(w)->waiting_clusters, &v->waiting_clusters);
    atomic_fetch_add(&v->breaker->waiting, 1);
    worker_serve(w);
    wake_others(w, v->breaker);
}

void queue_leave(struct upstream_wait *wait)
{
    struct cluster_view *v = wait->view;

    if (!wait->is_queued)
        return;
    wait->is_queued = false;
    list_remove(&wait->link);
    wait->pool->waiters--;
    if (--v->waiting == 0)
        list_remove(&v->waiting_clusters);
    atomic_fetch_sub(&v->breaker->waiting, 1);
}

static void defer(struct upstream_wait *wait)
{
    struct cluster_view *v = wait->view;
    struct worker *w = wait->worker;

    if (list_is_empty(&v->deferred))
        list_push(&upstream_slot(w)->deferring_clusters, &v->deferring_clusters);
    list_push(&v->deferred, &wait->link);
    wait->deferred_until_ms = loop_now_ms(w->loop) + upstream_connect_limit_ms(&wait->target);
}

static void end_deferral(struct upstream_wait *wait)
{
    if (wait->deferred_until_ms == 0)
        return;
    wait->deferred_until_ms = 0;
    list_remove(&wait->link);
    if (list_is_empty(&wait->view->deferred))
        list_remove(&wait->view->deferring_clusters);
}

void queue_forget(struct upstream_wait *wait)
{
    if (!wait->view)
        return;
    queue_leave(wait);
    end_deferral(wait);
    if (wait->is_counted)
        breaker_leave(wait->view->breaker, BREAKER_PENDING);
    if (wait->is_dialling) {
        upstream_slot(wait->worker)->dials--;
        wait->view->dials--;
        if (!list_is_empty(&upstream_slot(wait->worker)->waiting_clusters) ||
            !list_is_empty(&wait->view->deferred))
            worker_serve(wait->worker);
    }
    wait->is_counted = wait->is_dialling = false;
    wait->view->users--;
    wait->view = NULL;
}

/* In a slot that was taken. */
static void dial(struct upstream_wait *wait, struct cluster_view *v)
{
    struct worker *w = wait->worker;

    v->users++; /* the slot's */
    upstream_slot(w)->dials += !wait->is_dialling;
    v->dials += !wait->is_dialling;
    wait->is_dialling = true;
    if (!upstream_dial(wait))
        upstream_gone(w, v);
}

static bool may_dial_bare(const struct worker *w, const struct cluster_view *v)
{
    return v->dials < FEW_DIALS || !has_too_many_dials(w);
}

/* A stream counts too, because it gets a connection of its own if its answer is overdue. */
static bool must_defer(const struct upstream_wait *wait)
{
    return (!list_is_empty(&wait->view->deferred) || !may_dial_bare(wait->worker, wait->view)) &&
           transport_wants_tls(&wait->target) && !transport_is_local(&wait->target);
}

static void start_bare(struct upstream_wait *wait)
{
    if (wait->view->waiting == 0 && take_slot(wait, &wait->target.cluster->limits))
        dial(wait, wait->view);
    else
        upstream_answer(wait, NULL, OUTCOME_OVERFLOW,
                        STR("too many connections to the service (maxConnections)"));
}

void queue_start(struct upstream_wait *wait)
{
    const struct cluster *c = wait->target.cluster;
    struct cluster_view *v = worker_view(wait->worker, c);
    struct upstream *u;

    wait->view = v;
    v->users++;
    if (wait->target.protocol != UPSTREAM_TCP && breaker_counts(&c->limits, BREAKER_PENDING)) {
        wait->is_counted = breaker_take(v->breaker, BREAKER_PENDING, &c->limits);
        if (!wait->is_counted) {
            upstream_answer(wait, NULL, OUTCOME_OVERFLOW,
                            STR("too many requests wait for a connection (http1MaxPendingRequests)"));
            return;
        }
    }
    if (!wait->pool) {
        (must_defer(wait) ? defer : start_bare)(wait);
        return;
    }
    u = wait->target.protocol == UPSTREAM_HTTP2 && !wait->target.fresh
            ? apart_take(wait->pool, &wait->target, false)
            : NULL;
    if (u)
        upstream_give(u, wait);
    else if (v->waiting == 0 && take_slot(wait, &c->limits))
        dial(wait, v);
    else
        join(wait);
}

/* Limits may have changed since the request was routed. */
static const struct cluster_limits *limits_now(const struct worker *w,
                                               const struct upstream_wait *wait)
{
    const struct cluster *then = wait->target.cluster;
    const struct cluster *now = w->snap ? snapshot_cluster(w->snap->root, then->name) : NULL;

    return now ? &now->limits : &then->limits;
}

static void serve_view(struct worker *w, struct cluster_view *v)
{
    while (!list_is_empty(&v->queue)) {
        struct upstream_wait *wait = CONTAINER(v->queue.next, struct upstream_wait, link);

        if (!take_slot(wait, limits_now(w, wait)))
            return;
        queue_leave(wait);
        v->served_own = true;
        dial(wait, v);
    }
}

static void serve_deferred(struct worker *w, struct cluster_view *v)
{
    while (!list_is_empty(&v->deferred)) {
        struct upstream_wait *wait = CONTAINER(v->deferred.next, struct upstream_wait, link);

        if (loop_now_ms(w->loop) >= wait->deferred_until_ms) {
            problem_raise_for(PROBLEM_HOLD_MS, PROBLEM_MEMORY_FULL,
                              "calls to %.*s waited for memory for their TLS handshakes, and were "
                              "refused: see whether its agents answer, or give this agent more "
                              "memory (MemoryMax)",
                              STR_ARG(v->breaker->name));
            upstream_answer(wait, NULL, OUTCOME_OVERFLOW,
                            STR("the agent's memory does not suffice for more TLS handshakes"));
        } else if (may_dial_bare(w, v)) {
            end_deferral(wait);
            start_bare(wait);
        } else {
            return;
        }
    }
}

void upstream_serve(struct worker *w)
{
    struct list_node *at = upstream_slot(w)->waiting_clusters.next;

    while (at != &upstream_slot(w)->waiting_clusters) {
        struct cluster_view *v = CONTAINER(at, struct cluster_view, waiting_clusters);

        at = at->next;
        serve_view(w, v);
    }
    at = upstream_slot(w)->deferring_clusters.next;
    while (at != &upstream_slot(w)->deferring_clusters) {
        struct cluster_view *v = CONTAINER(at, struct cluster_view, deferring_clusters);

        at = at->next;
        serve_deferred(w, v);
    }
}

bool queue_claim(struct upstream *u)
{
    struct cluster_view *v = u->view;
    unsigned others = waiting_elsewhere(v);

    /* It was busy when the limit was lowered. */
    if (u->limits.connections_max > 0 && upstream_is_quiet(u) &&
        atomic_load(&v->breaker->now[BREAKER_CONNECTIONS]) > u->limits.connections_max)
        return false;
    if (others > 0 && upstream_is_quiet(u) && (v->waiting == 0 || v->served_own)) {
        v->served_own = false;
        return false;
    }
    while (v->waiting > 0 && upstream_has_room(u)) {
        struct upstream_wait *first = CONTAINER(v->queue.next, struct upstream_wait, link);

        if (first->pool != u->pool) /* if it can, it makes room for what they need */
            return !upstream_is_quiet(u);
        v->served_own = true;
        queue_leave(first);
        upstream_give(u, first);
    }
    return true;
}
