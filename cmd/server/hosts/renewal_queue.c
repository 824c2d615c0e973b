#include "cmd/server/hosts/renewal_queue.h"

#include "cmd/server/hosts/enrol.h"
#include "cmd/server/state/deferred_reply.h"
#include "mesh/base/mem.h"
#include "store/store.h"

#define TURN_BYTES (64u << 10) /* of requests: about 100 signatures */

struct waiting {
    struct list_node link;
    struct enrol_renewal renewal; /* the id is owned */
};

struct renewal_queue {
    struct server_state *server;
    struct list_node waiting;
    struct task task;
    struct timer timer;
};

/* The caller frees the id. */
static struct enrol_renewal take(struct waiting *w)
{
    const struct enrol_renewal renewal = w->renewal;

    renewal.request->on_gone = NULL;
    list_remove(&w->link);
    mem_free(w);
    return renewal;
}

static void on_gone(struct serve_request *r)
{
    str_free(take(r->user).host_id);
}

static void run(struct task *t, unsigned notes)
{
    struct renewal_queue *q = CONTAINER(t, struct renewal_queue, task);
    struct enrol_renewal batch[ENROL_RENEWALS_MAX];
    struct list_node *next = q->waiting.next;
    size_t count = 0, bytes = 0;

    (void)notes;
    while (next != &q->waiting && count < COUNT(batch) && bytes < TURN_BYTES) {
        struct waiting *w = CONTAINER(next, struct waiting, link);

        next = next->next;
        batch[count] = take(w);
        batch[count].request = deferred_reply(q->server, batch[count].request);
        bytes += batch[count++].request->body.n;
    }
    if (next != &q->waiting)
        timer_in(&q->timer, 0);
    store_defer_begin(q->server->store);
    if (count)
        enrol_certificates(q->server, batch, count);
    store_defer_end(q->server->store);
    for (size_t i = 0; i < count; i++)
        str_free(batch[i].host_id);
}

void renewal_queue_add(struct renewal_queue *q, struct serve_request *r, struct str host_id)
{
    struct waiting *w = MEM_NEW(struct waiting);

    w->renewal = (struct enrol_renewal){r, str_copy(host_id)};
    r->user = w;
    r->on_gone = on_gone;
    if (list_is_empty(&q->waiting))
        timer_in(&q->timer, 0);
    list_push(&q->waiting, &w->link);
}

struct renewal_queue *renewal_queue_new(struct server_state *s)
{
    struct renewal_queue *q = MEM_NEW(struct renewal_queue);

    q->server = s;
    list_init(&q->waiting);
    task_init(&q->task, s->loop, run);
    timer_init(&q->timer, &q->task, 1);
    return q;
}

void renewal_queue_free(struct renewal_queue *q)
{
    if (!q)
        return;
    timer_stop(&q->timer);
    task_forget(&q->task);
    mem_free(q);
}
