#include "cmd/server/session/receipt.h"

#include "mesh/base/mem.h"
#include "mesh/base/random.h"

struct receipt {
    struct session_handler handler;
    struct loop *loop;
    struct str host_id; /* owned */
    uint64_t number;
    bool is_confirmed;
    receipt_fn *done;
    void *arg;
    struct task task;
    struct timer timer;
    struct reap reap;
};

static void reaped(struct reap *reap)
{
    struct receipt *r = CONTAINER(reap, struct receipt, reap);

    str_free(r->host_id);
    mem_free(r);
}

void receipt_cancel(struct receipt *r)
{
    list_remove(&r->handler.link);
    timer_stop(&r->timer);
    task_forget(&r->task);
    loop_reap(r->loop, &r->reap, reaped);
}

static void finish(struct task *t, unsigned notes)
{
    struct receipt *r = CONTAINER(t, struct receipt, task);

    (void)notes; /* confirmed, closed, or out of time */
    r->done(r->arg, r->is_confirmed);
    receipt_cancel(r);
}

static void on_message(void *arg, struct str host_id, const struct node *msg)
{
    struct receipt *r = arg;
    uint64_t number;

    if (!str_eq(host_id, r->host_id) ||
        !str_uint(node_text(msg, "number"), 0, UINT64_MAX, &number) || number != r->number)
        return;
    r->is_confirmed = true;
    task_wake(&r->task, 1);
}

static void on_close(void *arg, struct str host_id)
{
    struct receipt *r = arg;

    if (str_eq(host_id, r->host_id))
        task_wake(&r->task, 1);
}

struct receipt *receipt_request(struct server_state *s, const struct session *x,
                                struct json_writer *w, receipt_fn *done, void *arg)
{
    struct receipt *r = MEM_NEW(struct receipt);

    *r = (struct receipt){.handler = {.type = MESSAGE_RECEIPT,
                                      .on_message = on_message,
                                      .on_close = on_close,
                                      .arg = r},
                          .loop = s->loop,
                          .host_id = str_copy(str_from(session_host_id(x))),
                          .number = random_u64() >> 16,
                          .done = done,
                          .arg = arg};
    task_init(&r->task, s->loop, finish);
    timer_init(&r->timer, &r->task, 1);
    timer_in(&r->timer, RECEIPT_MS);
    sessions_add_handler(s, &r->handler);
    json_uint(w, "number", r->number);
    return r;
}
