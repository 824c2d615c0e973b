/* Probes of endpoints that are not reachable: a half-open connection, which no program sees. It
 * counts against no limit of the cluster. Picks and the worker's periodic report start them.
 */
#include <errno.h>

#include "mesh/base/mem.h"
#include "mesh/os/dial.h"
#include "mesh/os/half_open.h"
#include "proxy/upstream/upstream_parts.h"

#define PROBES_MAX     64u  /* at a time, in a worker */
#define TIMEOUT_MS_MIN 1500 /* two SYNs */
#define TIMEOUT_MS_MAX 5000
#define SLOWING        10   /* the timeout grows by this fraction of the outage */
#define PAUSE_MS       250  /* before the next probe, so that other endpoints get their turn */
#define SCAN_MS        50   /* between looks at a view */
#define STALE_IDLE_MS  3000 /* after such an outage, idle connections are presumed dead */

struct probe {
    struct task task;
    struct timer timer;
    struct reap reap;
    struct list_node link;
    struct worker *worker;
    struct endpoint_block *block; /* referenced */
    struct dial *dial;
};

static void free_probe(struct reap *r)
{
    mem_free(CONTAINER(r, struct probe, reap));
}

static void probe_close(struct probe *p)
{
    if (p->dial)
        dial_cancel(p->dial);
    timer_stop(&p->timer);
    task_forget(&p->task);
    list_remove(&p->link);
    upstream_slot(p->worker)->probe_count--;
    endpoint_block_unref(p->block);
    loop_reap(p->worker->loop, &p->reap, free_probe);
}

/* A refusal also shows that the host is there. A lack of descriptors or memory shows nothing. */
static void finish(struct probe *p, int error)
{
    struct cluster_table *table = p->worker->proxy->clusters;
    const int64_t now_ms = loop_now_ms(p->worker->loop);

    if (error == 0 || error == ECONNREFUSED)
        unreachable_clear(table, p->block, now_ms);
    else if (error != EMFILE && error != ENFILE && error != ENOBUFS && error != ENOMEM)
        unreachable_confirm(table, p->block, now_ms);
    probe_close(p);
}

static void on_dialled(void *arg, int fd, const struct addr *to, const struct err *err)
{
    struct probe *p = arg;
    const int error = err ? errno : 0;

    (void)to; /* there is one address */
    p->dial = NULL;
    if (!err)
        half_open_abort(fd);
    finish(p, error);
}

static void on_timeout(struct task *t, unsigned notes)
{
    (void)notes; /* the timer's */
    finish(CONTAINER(t, struct probe, task), ETIMEDOUT);
}

static void probe_open(struct worker *w, struct endpoint_block *b, int64_t timeout_ms)
{
    struct probe *p = MEM_NEW(struct probe);

    p->worker = w;
    p->block = endpoint_block_ref(b);
    list_push(&upstream_slot(w)->probes, &p->link);
    upstream_slot(w)->probe_count++;
    task_init(&p->task, w->loop, on_timeout);
    timer_init(&p->timer, &p->task, 1);
    timer_in(&p->timer, timeout_ms);
    p->dial = dial_half_open(w->loop, &b->addr, 1, w->proxy->mark, on_dialled, p);
}

/* One worker wins the turn. */
static void probe_if_due(struct worker *w, struct endpoint_block *b, int64_t outage_ms)
{
    int64_t now_ms = loop_now_ms(w->loop);
    int64_t timeout_ms = MIN(TIMEOUT_MS_MIN + outage_ms / SLOWING, TIMEOUT_MS_MAX);
    long long due_ms = RELAXED_GET(b->reach.next_probe_ms);

    if (due_ms <= now_ms && upstream_slot(w)->probe_count < PROBES_MAX &&
        atomic_compare_exchange_strong(&b->reach.next_probe_ms, &due_ms,
                                       now_ms + timeout_ms + PAUSE_MS))
        probe_open(w, b, timeout_ms);
}

/* A host that comes back has forgotten them, and a request that is sent on one is lost. */
static void close_idle(struct cluster_view *v, const struct addr *to)
{
    struct list_node *next;

    for (struct list_node *at = v->idle.next; at != &v->idle; at = next) {
        struct upstream *u = CONTAINER(at, struct upstream, view_link);

        next = at->next;
        if (addr_eq(&u->addr, to))
            upstream_close(u);
    }
}

void probes_start(struct worker *w, struct cluster_view *v)
{
    int64_t now_ms = loop_now_ms(w->loop);

    if (now_ms < v->next_scan_ms || !v->set)
        return;
    v->next_scan_ms = now_ms + SCAN_MS;
    for (size_t i = 0; i < v->set->count + v->set->withdrawn_count; i++) {
        struct endpoint_block *b = v->blocks[i];
        int64_t outage_ms = MAX(now_ms - RELAXED_GET(b->reach.since_ms), 0);
        unsigned state = endpoint_reported(b, CAUSES_UNREACHABLE, now_ms);

        if (state)
            probe_if_due(w, b, outage_ms);
        if (state == CAUSE_LOST && outage_ms >= STALE_IDLE_MS)
            close_idle(v, &b->addr);
    }
}

void probes_close(struct worker *w)
{
    while (!list_is_empty(&upstream_slot(w)->probes))
        probe_close(CONTAINER(upstream_slot(w)->probes.next, struct probe, link));
}
