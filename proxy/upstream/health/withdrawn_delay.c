/* Calls to an exclusive role that wait until the probes have shown which instance has it. The
 * probes may run on other workers, so their results are polled.
 */
#include "mesh/base/mem.h"
#include "proxy/upstream/upstream_parts.h"

#define POLL_MS 2

struct withdrawn_delays {
    struct task task;
    struct timer timer;
    struct reap reap;
    struct list_node waits; /* struct upstream_wait */
};

static bool awaits_probes(const struct cluster_view *v)
{
    for (size_t i = 0;
         v->set && v->set->has_one_holder && i < v->set->count + v->set->withdrawn_count; i++) {
        if (v->now_ms < atomic_load(&v->blocks[i]->withdrawn.awaited_until_ms))
            return true;
    }
    return false;
}

static void release(struct upstream_wait *wait, struct cluster_view *v)
{
    withdrawn_end_delay(wait);
    endpoint_uses_refresh(v, wait->target.cluster, v->now_ms);
    if (v->set && !wait->target.endpoint->is_withdrawn &&
        endpoint_set_has(v->set, &wait->target.addr))
        upstream_proceed(wait);
    else
        upstream_answer(wait, NULL, OUTCOME_NO_ENDPOINT, STR_NONE);
}

static void run(struct task *t, unsigned notes)
{
    struct withdrawn_delays *d = CONTAINER(t, struct withdrawn_delays, task);

    (void)notes; /* only the timer */
    for (struct list_node *at = d->waits.next, *next; at != &d->waits; at = next) {
        struct upstream_wait *wait = CONTAINER(at, struct upstream_wait, link);
        struct cluster_view *v = worker_view(wait->worker, wait->target.cluster);

        next = at->next;
        if (!awaits_probes(v))
            release(wait, v);
    }
    if (!list_is_empty(&d->waits))
        timer_in(&d->timer, POLL_MS);
}

bool withdrawn_delay(struct upstream_wait *wait)
{
    struct worker *w = wait->worker;
    struct withdrawn_delays **d = &upstream_slot(w)->delays;

    if (loop_now_ms(w->loop) >= RELAXED_GET(w->proxy->clusters->awaited_until_ms) ||
        !wait->target.endpoint || !awaits_probes(worker_view(w, wait->target.cluster)))
        return false;
    if (!*d) {
        *d = MEM_NEW(struct withdrawn_delays);
        list_init(&(*d)->waits);
        task_init(&(*d)->task, w->loop, run);
        timer_init(&(*d)->timer, &(*d)->task, 1);
    }
    if (list_is_empty(&(*d)->waits))
        timer_in(&(*d)->timer, POLL_MS);
    list_push(&(*d)->waits, &wait->link);
    wait->is_delayed = true;
    return true;
}

void withdrawn_end_delay(struct upstream_wait *wait)
{
    list_remove(&wait->link);
    wait->is_delayed = false;
}

static void free_delays(struct reap *r)
{
    mem_free(CONTAINER(r, struct withdrawn_delays, reap));
}

void withdrawn_delays_close(struct worker *w)
{
    struct withdrawn_delays *d = upstream_slot(w)->delays;

    if (!d)
        return;
    while (!list_is_empty(&d->waits))
        withdrawn_end_delay(CONTAINER(d->waits.next, struct upstream_wait, link));
    timer_stop(&d->timer);
    task_forget(&d->task);
    loop_reap(w->loop, &d->reap, free_delays);
    upstream_slot(w)->delays = NULL;
}
