#include "proxy/upstream/hold.h"

#include "mesh/base/mem.h"
#include "proxy/upstream/upstream_parts.h"
#include "proxy/wire/budget.h"
#include "proxy/worker/draining.h"

/* Released calls go on this many times as fast as they came, with gaps between the two bounds. */
#define RELEASE_SPEEDUP 4
#define SHORTEST_GAP_MS 1
#define LONGEST_GAP_MS  25

struct hold {
    struct list_node link; /* in upstream_slot.holds */
    struct worker *worker;
    struct task task;
    struct timer timer;
    struct reap reap;
    struct list_node waits; /* struct upstream_wait, the oldest first */
    size_t count;
    int64_t began_ms, gap_ms;
    uint16_t port;
    bool is_finishing, is_released;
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

/* Send a held call on. A new container has another address, and the former one may now belong to
 * any container. */
static void pass_on(struct hold *h, struct upstream_wait *wait)
{
    const struct cluster *then = wait->target.cluster;
    const struct cluster *now = snapshot_cluster(h->worker->snap->root, then->name);

    remove_wait(h, wait);
    if (!now) {
        upstream_answer(wait, NULL, OUTCOME_SERVICE_GONE, STR_NONE);
        return;
    }
    if (now->local.family && !addr_eq(&now->local, &then->local))
        wait->target.addr = now->local;
    upstream_proceed(wait);
}

static void run(struct task *t, unsigned notes)
{
    struct hold *h = CONTAINER(t, struct hold, task);
    const int64_t now_ms = loop_now_ms(h->worker->loop);
    struct upstream_wait *wait = oldest(h);

    (void)notes; /* the timer's */
    if (wait && (h->is_released || wait->held_until_ms <= now_ms))
        pass_on(h, wait);
    wait = oldest(h);
    if (wait)
        timer_in(&h->timer,
                 MAX(h->is_released ? h->gap_ms : wait->held_until_ms - now_ms, SHORTEST_GAP_MS));
    else if (h->is_released)
        close_hold(h);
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
    h->began_ms = loop_now_ms(w->loop);
    h->is_finishing = true;
    h->is_released = false;
}

bool hold_is_finishing(struct worker *w, uint16_t port, bool *with_streams)
{
    const struct hold *h = find(w, port);

    if (!h || !h->is_finishing)
        return false;
    *with_streams = loop_now_ms(w->loop) - h->began_ms < HOLD_STREAMS_MS ||
                    !draining_has_held_call(w->proxy->draining, port);
    return true;
}

void hold_note_finished(struct worker *w, uint16_t port)
{
    struct hold *h = find(w, port);

    pools_close_port(w, port);
    if (!h || !h->is_finishing)
        return;
    h->is_finishing = false;
    draining_note_finished(w->proxy->draining, port);
}

void hold_release(struct worker *w, uint16_t port)
{
    struct hold *h = find(w, port);

    if (!h)
        return;
    hold_note_finished(w, port);
    h->gap_ms = (loop_now_ms(w->loop) - h->began_ms) / RELEASE_SPEEDUP / ((int64_t)h->count + 1);
    h->gap_ms = MIN(h->gap_ms, LONGEST_GAP_MS);
    h->is_released = true;
    task_wake(&h->task, 1);
}

bool hold_take(struct upstream_wait *wait)
{
    struct worker *w = wait->worker;
    struct hold *h = find(w, wait->target.destination.port);

    if (!h || wait->target.cluster->kind != CLUSTER_LOCAL || h->is_released ||
        h->count >= HOLD_CALLS_MAX || budget_is_tight())
        return false;
    wait->held_until_ms = loop_now_ms(w->loop) + HOLD_MS;
    list_push(&h->waits, &wait->link);
    if (h->count++ == 0)
        timer_set(&h->timer, wait->held_until_ms);
    draining_note_held_call(w->proxy->draining, h->port);
    return true;
}

void hold_forget(struct upstream_wait *wait)
{
    struct hold *h = find(wait->worker, wait->target.destination.port);

    assert(h);
    remove_wait(h, wait);
}

void holds_close(struct worker *w)
{
    while (!list_is_empty(&upstream_slot(w)->holds))
        close_hold(CONTAINER(upstream_slot(w)->holds.next, struct hold, link));
}
