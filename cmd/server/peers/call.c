/* One call, from its start to its answer. */
#include "cmd/server/peers/peers_parts.h"
#include "mesh/base/mem.h"
#include "store/store.h"

enum { NOTE_START = 1, NOTE_ANSWER = 2, NOTE_LATE = 4 };

struct call {
    struct peer_call handle;
    struct peers *peers;
    struct task task;
    struct timer timer;
    struct reap reap;
    struct arena arena;
    struct str route;
    struct peer_request request;
    bool is_running; /* the route has the request */
    struct peer_answer answer;
    struct err err;
    peer_done_fn *done;
    void *arg;
};

static void reap_call(struct reap *reap)
{
    struct call *c = CONTAINER(reap, struct call, reap);

    arena_done(&c->arena);
    mem_free(c);
}

static void cancel(struct peer_call *handle)
{
    struct call *c = CONTAINER(handle, struct call, handle);

    if (c->is_running && c->request.on_gone)
        c->request.on_gone(&c->request);
    list_remove(&c->handle.link);
    timer_stop(&c->timer);
    loop_reap(c->task.loop, &c->reap, reap_call);
    task_forget(&c->task);
}

void peer_answer(struct peer_request *r, struct str body)
{
    struct call *c = CONTAINER(r, struct call, request);

    c->is_running = false;
    c->answer.body = arena_str(&c->arena, body);
    c->answer.seq = store_seq(c->peers->server->store);
    task_wake(&c->task, NOTE_ANSWER);
}

void peer_refuse(struct peer_request *r, const struct err *err)
{
    struct call *c = CONTAINER(r, struct call, request);

    c->err = *err;
    c->answer.err = &c->err;
    peer_answer(r, STR_NONE);
}

static void start(struct call *c)
{
    const struct list_node *routes = &c->peers->routes;
    struct err err;

    for (struct list_node *n = routes->next; c->answer.is_self && n != routes; n = n->next) {
        const struct peer_route *route = CONTAINER(n, struct peer_route, link);

        if (str_eq(c->route, str_from(route->name))) {
            c->is_running = true;
            c->request.owner = route->owner;
            route->run(&c->request);
            return;
        }
    }
    (void)err_set(&err, ERR_IO, "server %.*s does not answer %.*s", STR_ARG(c->answer.server),
                  STR_ARG(c->route));
    peer_refuse(&c->request, &err);
}

static void run(struct task *t, unsigned notes)
{
    struct call *c = CONTAINER(t, struct call, task);

    if (notes == NOTE_START) {
        start(c);
        return;
    }
    if (!(notes & NOTE_ANSWER)) {
        (void)err_set(&c->err, ERR_IO, "no answer in time from server %.*s",
                      STR_ARG(c->answer.name));
        c->answer.err = &c->err;
    }
    cancel(&c->handle);
    if (c->done)
        c->done(c->arg, &c->answer);
}

struct peer_call *peers_call(struct peers *p, struct str server, const struct peer_question *q,
                             peer_done_fn *done, void *arg)
{
    struct call *c = MEM_NEW(struct call);

    c->handle.cancel = cancel;
    list_push(&p->calls, &c->handle.link);
    c->peers = p;
    c->done = done;
    c->arg = arg;
    arena_init(&c->arena);
    c->route = arena_str(&c->arena, str_from(q->route));
    c->request = (struct peer_request){.from = p->self.id, .body = arena_str(&c->arena, q->body)};
    c->answer.server = arena_str(&c->arena, server);
    c->answer.is_self = str_eq(server, p->self.id);
    c->answer.name = c->answer.is_self ? p->self.name : c->answer.server;
    task_init(&c->task, p->server->loop, run);
    timer_init(&c->timer, &c->task, NOTE_LATE);
    timer_in(&c->timer, q->timeout_ms ? q->timeout_ms : PEERS_ASK_MS);
    task_wake(&c->task, NOTE_START);
    return done ? &c->handle : NULL;
}

struct peer_call *peers_call_writer(struct peers *p, const struct peer_question *q,
                                    peer_done_fn *done, void *arg)
{
    struct peer_question patient = *q;

    if (!patient.timeout_ms)
        patient.timeout_ms = PEERS_WRITE_MS;
    return peers_call(p, p->self.id, &patient, done, arg);
}
