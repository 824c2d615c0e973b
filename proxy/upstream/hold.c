#include "proxy/upstream/hold.h"

#include "mesh/base/mem.h"
#include "proxy/upstream/upstream_parts.h"
#include "proxy/wire/budget.h"
#include "proxy/worker/draining.h"

/* Released calls go on this many times as fast as they came, with gaps between the two bounds. */
#define RELEASE_SPEEDUP 4
#define SHORTEST_GAP_MS 1
#define LONGEST_GAP_MS  25
/* They go on no faster than they came while the application is late with so many requests. */
#define LATE_MS    100
#define LATE_CALLS 2u

struct hold {
    struct list_node link; /* in upstream_slot.holds */
    struct worker *worker;
    struct task task;
    struct timer timer;
    struct reap reap;
    struct list_node waits; /* struct upstream_wait, the oldest first */
    size_t count;
    int64_t began_ms, gap_ms;   /* of the calls that are held now */
    int64_t opened_ms, firm_ms; /* `firm_ms` is the last review before the hold became firm */
    int64_t reviewed_ms;        /* the deploy was still waiting for requests then */
    uint16_t port;
    unsigned counted; /* what this worker has added to the port: DRAINING_BUSY, DRAINING_LONG */
    bool lets_pass, is_released;
};

static struct hold *find(const struct worker *w, uint16_t port)
{
    const struct list_node *all = &upstream_slot(w)->holds;

    for (struct list_node *at = all->next; at != all; at = at->next) {
        if (CONTAINER(at, struct hold, link)->port == port)
            return CONTAINER(at, struct hold, link);
    }
    return NULL;
}

static struct upstream_wait *oldest(const struct hold *h)
{
    return h->count ? CONTAINER(h->waits.next, struct upstream_wait, link) : NULL;
}

static void remove_wait(struct hold *h, struct upstream_wait *wait)
{
    assert(h->count > 0);
    list_remove(&wait->link);
    wait->held_until_ms = 0;
    h->count--;
}

static void free_hold(struct reap *r)
{
    mem_free(CONTAINER(r, struct hold, reap));
}

static void close_hold(struct hold *h)
{
    while (h->count)
        remove_wait(h, oldest(h));
    list_remove(&h->link);
    timer_stop(&h->timer);
    task_forget(&h->task);
    loop_reap(h->worker->loop, &h->reap, free_hold);
}

static struct held_port *shared_of(const struct hold *h)
{
    return &h->worker->proxy->draining->holds[h->port];
}

/* Send a held call to where its service is now. A new container has another address, and the former
 * one may now belong to any container. */
static void pass_on(struct hold *h, struct upstream_wait *wait)
{
    const struct snapshot *root = h->worker->snap->root;
    const struct cluster *then = wait->target.cluster;
    const struct listener *moved =
        snapshot_inbound(root, (uint16_t)atomic_load(&shared_of(h)->successor));
    const struct cluster *now =
        snapshot_cluster(root, moved && then->kind == CLUSTER_LOCAL ? moved->cluster : then->name);

    remove_wait(h, wait);
    if (!now) {
        upstream_answer(wait, NULL, OUTCOME_SERVICE_GONE, STR_NONE);
        return;
    }
    if (now->local.family && !addr_eq(&now->local, &then->local))
        wait->target.addr = now->local;
    upstream_proceed(wait);
}

static int64_t next_gap_ms(const struct hold *h, int64_t now_ms)
{
    const struct list_node *all = &h->worker->upstreams;
    unsigned late = 0;

    for (struct list_node *at = all->next; at != all && late < LATE_CALLS; at = at->next) {
        const struct upstream *u = CONTAINER(at, struct upstream, link);

        late += u->pool && u->pool->inbound_port == h->port && !upstream_is_quiet(u) &&
                now_ms - MAX(u->began_ms, u->opened_ms) >= LATE_MS;
    }
    return late < LATE_CALLS ? h->gap_ms : h->gap_ms * RELEASE_SPEEDUP;
}

static int64_t due_ms(const struct hold *h, const struct upstream_wait *wait)
{
    return MAX(wait->held_until_ms, h->reviewed_ms + HOLD_MS);
}

static void run(struct task *t, unsigned notes)
{
    struct hold *h = CONTAINER(t, struct hold, task);
    const int64_t now_ms = loop_now_ms(h->worker->loop);
    struct upstream_wait *wait = oldest(h);

    (void)notes; /* the timer's */
    if (wait && (h->lets_pass || due_ms(h, wait) <= now_ms))
        pass_on(h, wait);
    wait = oldest(h);
    if (wait)
        timer_in(&h->timer, MAX(h->lets_pass ? next_gap_ms(h, now_ms) : due_ms(h, wait) - now_ms,
                                SHORTEST_GAP_MS));
    else if (h->is_released)
        close_hold(h);
}

uint16_t hold_port_of(const struct upstream_target *t)
{
    if (!t->cluster || t->cluster->kind == CLUSTER_LOCAL)
        return t->destination.port;
    return t->endpoint && !t->endpoint->is_local && !t->endpoint->is_mesh &&
                   addr_is_loopback(&t->addr)
               ? t->addr.port
               : 0;
}

void hold_begin(struct worker *w, uint16_t port)
{
    struct hold *h = find(w, port);

    if (!h) {
        h = MEM_NEW(struct hold);
        h->worker = w;
        h->port = port;
        list_init(&h->waits);
        task_init(&h->task, w->loop, run);
        timer_init(&h->timer, &h->task, 1);
        list_push(&upstream_slot(w)->holds, &h->link);
    }
    h->began_ms = h->opened_ms = h->firm_ms = h->reviewed_ms = loop_now_ms(w->loop);
    h->counted = DRAINING_BUSY; /* by draining_hold() */
    h->lets_pass = h->is_released = false;
}

/* Replace this worker's part of the port's counts. Returns whether any has a long request. */
static bool recount(struct hold *h, unsigned counted)
{
    const unsigned before = h->counted;

    h->counted = counted;
    return draining_recount(h->worker->proxy->draining, h->port, before, counted);
}

static void let_pass(struct hold *h, bool lets_pass)
{
    const int64_t now_ms = loop_now_ms(h->worker->loop);

    if (lets_pass == h->lets_pass)
        return;
    h->lets_pass = lets_pass;
    h->gap_ms =
        MIN((now_ms - h->began_ms) / RELEASE_SPEEDUP / ((int64_t)h->count + 1), LONGEST_GAP_MS);
    h->began_ms = now_ms;
    task_wake(&h->task, 1);
}

/* The worker counts as busy before it lets calls pass, so the deploy cannot miss that. */
bool hold_review(struct worker *w, uint16_t port, int64_t awaited_ms, bool is_firm)
{
    const bool has_long = !is_firm && awaited_ms >= HOLD_LONG_MS;
    struct hold *h = find(w, port);

    if (!h || h->is_released)
        return false;
    h->reviewed_ms = loop_now_ms(w->loop);
    if (!is_firm)
        h->firm_ms = h->reviewed_ms;
    let_pass(h, recount(h, DRAINING_BUSY | (has_long ? DRAINING_LONG : 0)) && !is_firm);
    if (h->lets_pass)
        atomic_store(&shared_of(h)->since_ms, 0);
    return !h->lets_pass && awaited_ms < 0;
}

void hold_finish(struct worker *w, uint16_t port)
{
    struct hold *h = find(w, port);

    if (h)
        (void)recount(h, 0);
    pools_close_port(w, port);
}

void hold_release(struct worker *w, uint16_t port)
{
    struct hold *h = find(w, port);

    if (!h)
        return;
    hold_finish(w, port);
    let_pass(h, true);
    h->is_released = true;
    task_wake(&h->task, 1);
}

int64_t hold_limit_ms(const struct worker *w, uint16_t port, bool gets_deadline)
{
    const struct hold *h = find(w, port);
    const int64_t deadline_ms = MAX(h ? h->firm_ms - h->opened_ms : 0, HOLD_FIRM_MS);

    return gets_deadline ? deadline_ms : MIN(deadline_ms, HOLD_READ_MS);
}

bool hold_covers(const struct worker *w, uint16_t port)
{
    const struct hold *h = find(w, port);

    return h && !h->is_released;
}

bool hold_take(struct upstream_wait *wait)
{
    struct worker *w = wait->worker;
    struct hold *h = find(w, hold_port_of(&wait->target));

    if (!h || h->lets_pass || h->count >= HOLD_CALLS_MAX || budget_is_tight())
        return false;
    wait->held_until_ms = loop_now_ms(w->loop) + HOLD_MS;
    list_push(&h->waits, &wait->link);
    (void)atomic_compare_exchange_strong(&shared_of(h)->since_ms, &(long long){0},
                                         loop_now_ms(w->loop));
    if (h->count++ == 0)
        timer_set(&h->timer, wait->held_until_ms);
    return true;
}

void hold_forget(struct upstream_wait *wait)
{
    struct hold *h = find(wait->worker, hold_port_of(&wait->target));

    assert(h);
    remove_wait(h, wait);
}

void holds_close(struct worker *w)
{
    while (!list_is_empty(&upstream_slot(w)->holds))
        close_hold(CONTAINER(upstream_slot(w)->holds.next, struct hold, link));
}
