#include "cmd/server/storage/member_call.h"

#include "cmd/server/storage/grpc_transport.h"
#include "mesh/base/mem.h"
#include "mesh/os/loop.h"

enum { NOTE_CONNECTED = 1, NOTE_LATE = 2, NOTE_ENDED = 4 };

struct member_call {
    struct task task;
    struct timer timer;
    struct reap reap;
    void *channel;
    const char *method;
    struct str body, text;
    int status; /* ETCD_MESSAGE until it has ended */
    member_call_fn *done;
    void *arg;
};

static void on_reply(void *arg, int status, struct str text)
{
    struct member_call *c = arg;

    if (c->status != ETCD_MESSAGE)
        return;
    c->status = status;
    if (status != ETCD_OK) {
        str_free(c->text);
        c->text = str_copy(text);
    }
    if (status != ETCD_MESSAGE)
        task_wake(&c->task, NOTE_ENDED);
}

static void on_channel(void *arg, const struct err *err)
{
    struct member_call *c = arg;

    if (err)
        on_reply(c, ETCD_UNAVAILABLE, str_from(err->text));
    else
        task_wake(&c->task, NOTE_CONNECTED);
}

static void run(struct task *t, unsigned notes)
{
    struct member_call *c = CONTAINER(t, struct member_call, task);

    if (notes & NOTE_LATE)
        on_reply(c, ETCD_DEADLINE_EXCEEDED, STR("no answer in time"));
    if (c->status != ETCD_MESSAGE) {
        member_call_cancel(c); /* it is freed after this turn */
        c->done(c->arg, c->status, c->text);
    } else if (!grpc_transport.call(c->channel, c->method, c->body, on_reply, c)) {
        on_reply(c, ETCD_UNAVAILABLE, STR("the connection takes no calls"));
    }
}

struct member_call *member_call_start(struct loop *l, const struct member_request *r,
                                      member_call_fn *done, void *arg)
{
    struct member_call *c = MEM_NEW(struct member_call);
    struct err err;

    *c = (struct member_call){.method = r->method,
                              .body = str_copy(r->body),
                              .status = ETCD_MESSAGE,
                              .done = done,
                              .arg = arg};
    task_init(&c->task, l, run);
    timer_init(&c->timer, &c->task, NOTE_LATE);
    timer_in(&c->timer, r->timeout_ms);
    c->channel = grpc_transport.open(l, r->settings, r->endpoint, 0, on_channel, c, &err);
    if (!c->channel)
        on_channel(c, &err);
    return c;
}

static void reap_call(struct reap *r)
{
    struct member_call *c = CONTAINER(r, struct member_call, reap);

    str_free(c->body);
    str_free(c->text);
    mem_free(c);
}

void member_call_cancel(struct member_call *c)
{
    if (!c)
        return;
    if (c->channel)
        grpc_transport.close(c->channel);
    timer_stop(&c->timer);
    task_forget(&c->task);
    loop_reap(c->task.loop, &c->reap, reap_call);
}

static void keep_status(void *arg, int status, struct str text)
{
    (void)text; /* the caller wants the status alone */
    *(int *)arg = status;
}

int member_call_wait(const struct member_request *r)
{
    int status = ETCD_MESSAGE;
    struct err ignored; /* it counts as no answer */
    struct loop *loop = loop_new(&ignored);

    if (!loop)
        return ETCD_UNAVAILABLE;
    (void)member_call_start(loop, r, keep_status, &status); /* it ends by its timeout */
    while (status == ETCD_MESSAGE)
        loop_turn(loop, r->timeout_ms);
    loop_free(loop);
    return status;
}
