/* A call where it starts.
 *
 *     queued --> sent, or running here --> answered --> followed, if that is wanted --> done
 *        ^               |
 *        `---------------' "not the writer"
 */
#include "cmd/server/peers/peers_parts.h"
#include "mesh/base/mem.h"

enum { NOTE_ANSWERED = 1, NOTE_FOLLOWED = 2, NOTE_LATE = 4 };
enum call_state { CALL_QUEUED, CALL_SENT, CALL_ANSWERED };

struct call {
    struct peer_call handle; /* in peers.queued, peer.sent or peers.held */
    struct peers *peers;
    struct task task;
    struct timer timer;
    struct reap reap;
    struct arena arena;
    int64_t number;
    enum call_state state;
    struct str route, body;
    bool is_for_writer, follows;
    int64_t queue_until_ms, resend_ms;
    struct peer *sent_to; /* NULL: this server */
    struct requester here;
    struct store_wait wait;
    struct peer_answer answer;
    struct err err;
    peer_done_fn *done;
    void *arg;
};

static struct call *call_at(struct list_node *n)
{
    return CONTAINER(n, struct call, handle.link);
}

static void move_to(struct call *c, struct list_node *list, enum call_state state)
{
    list_remove(&c->handle.link);
    list_push(list, &c->handle.link);
    c->state = state;
}

static void reap_call(struct reap *reap)
{
    struct call *c = CONTAINER(reap, struct call, reap);

    arena_done(&c->arena);
    mem_free(c);
}

static void cancel(struct peer_call *handle)
{
    struct call *c = CONTAINER(handle, struct call, handle);

    if (c->sent_to) {
        struct buf b;
        struct json_writer w = channel_begin(&b, "cancel");

        json_int(&w, "number", c->number);
        channel_send(&c->sent_to->channel, &w, STR_NONE);
    }
    request_abandon(&c->here);
    store_wait_cancel(&c->wait);
    list_remove(&c->handle.link);
    timer_stop(&c->timer);
    loop_reap(c->task.loop, &c->reap, reap_call);
    task_forget(&c->task);
}

void peers_cancel(struct peer_call *call)
{
    if (call)
        call->cancel(call);
}

/* ---- the answer ---- */

static void requeue(struct call *c)
{
    struct list_node *queue = &c->peers->queued, *before = queue->prev;

    while (before != queue && call_at(before)->number > c->number)
        before = before->prev;
    move_to(c, before->next, CALL_QUEUED);
    c->resend_ms = loop_now_ms(c->task.loop) + PEERS_TICK_MS / 2;
}

static void settle(struct call *c, const struct err *err, struct str body, int64_t seq)
{
    c->sent_to = NULL;
    if (err && err->code == ERR_NOT_WRITER && c->is_for_writer) {
        requeue(c);
        return;
    }
    if (err) {
        c->err = *err;
        c->answer.err = &c->err;
    }
    c->answer.body = arena_str(&c->arena, body);
    c->answer.seq = seq;
    move_to(c, &c->peers->held, CALL_ANSWERED);
    timer_stop(&c->timer);
    task_wake(&c->task, NOTE_ANSWERED);
}

static void on_own_answer(struct requester *who, const struct err *err, struct str body)
{
    struct call *c = CONTAINER(who, struct call, here);

    settle(c, err, body, store_seq(c->peers->server->store));
}

void calls_on_answer(struct peer *x, const struct envelope *e)
{
    int64_t number = envelope_number(e, "number", 0);
    struct err err;
    bool has_failed = envelope_read_error(e, &err);

    x->refusals += has_failed && err.code == ERR_NOT_WRITER;
    for (struct list_node *n = x->sent.next; n != &x->sent; n = n->next) {
        if (call_at(n)->number == number) {
            settle(call_at(n), has_failed ? &err : NULL, e->body, envelope_number(e, "seq", 0));
            return;
        }
    }
}

void calls_on_broken(struct peer *x)
{
    struct err err;

    (void)err_set(&err, ERR_UNKNOWN, "no answer from server %.*s: %s", STR_ARG(x->server.name),
                  x->failure);
    while (!list_is_empty(&x->sent))
        settle(call_at(x->sent.next), &err, STR_NONE, 0);
}

void calls_abandon_own(struct peers *p)
{
    /* A route that loses its request may cancel other calls. */
    for (struct list_node *n = p->held.next; n != &p->held;) {
        bool is_running = call_at(n)->here.request != NULL;

        request_abandon(&call_at(n)->here);
        n = is_running ? p->held.next : n->next;
    }
}

static void explain_unsent(const struct call *c, struct err *err)
{
    const struct peer *x =
        c->is_for_writer ? peer_writer(c->peers) : peer_of(c->peers, c->answer.server);

    if (x)
        (void)err_set(err, ERR_IO, "%s %.*s cannot be reached from server %s: %s",
                      c->is_for_writer ? "the writer" : "server", STR_ARG(x->server.name),
                      c->peers->server->name, x->failure[0] ? x->failure : "it does not respond");
    else if (c->is_for_writer)
        (void)err_set(err, ERR_IO, "no server is the writer%s; weft status gives the reason",
                      store_is_stale(c->peers->server->store) ? ", or this one is stale" : "");
    else
        (void)err_set(err, ERR_IO, "there is no server %.*s", STR_ARG(c->answer.server));
}

/* The copy may stay behind; the answer holds all the same. */
static void on_followed(struct store_wait *w, bool is_current)
{
    (void)is_current;
    task_wake(&CONTAINER(w, struct call, wait)->task, NOTE_FOLLOWED);
}

static void run(struct task *t, unsigned notes)
{
    struct call *c = CONTAINER(t, struct call, task);

    if (c->state == CALL_QUEUED) {
        explain_unsent(c, &c->err);
        c->answer.err = &c->err;
    } else if (c->state == CALL_SENT) {
        (void)err_set(&c->err, ERR_UNKNOWN, "no answer in time from server %.*s",
                      STR_ARG(c->answer.name));
        c->answer.err = &c->err;
    } else if (c->follows && !(notes & NOTE_FOLLOWED) &&
               !store_await(c->peers->server->store, c->answer.seq, &c->wait, on_followed)) {
        return;
    }
    cancel(&c->handle);
    if (c->done)
        c->done(c->arg, &c->answer);
}

/* ---- sending ---- */

static void name_target(struct call *c, const struct peer *x)
{
    c->answer.server = arena_str(&c->arena, x->server.id);
    c->answer.name = arena_str(&c->arena, x->server.name);
    c->answer.is_self = x->server.is_self;
}

static void send_to(struct call *c, struct peer *x)
{
    struct json_writer w;
    struct buf b;

    name_target(c, x);
    if (x->server.is_self) {
        move_to(c, &c->peers->held, CALL_SENT);
        request_run(c->peers, &c->here, x->server.id, c->route, c->body);
        return;
    }
    move_to(c, &x->sent, CALL_SENT);
    c->sent_to = x;
    w = channel_begin(&b, "call");
    json_int(&w, "number", c->number);
    json_str(&w, "route", c->route);
    if (c->is_for_writer)
        json_int(&w, "refusals", x->refusals);
    channel_send(&x->channel, &w, c->body);
}

static struct peer *target_of(const struct call *c)
{
    if (c->is_for_writer)
        return peer_writer(c->peers);
    return c->answer.is_self ? c->peers->all[0] : peer_of(c->peers, c->answer.server);
}

/* A call to the writer waits for one. Any other waits only while a connection may be about to come.
 */
static bool may_wait(const struct call *c, const struct peer *x)
{
    if (c->is_for_writer)
        return loop_now_ms(c->task.loop) < c->queue_until_ms;
    return x && (x->channel.is_open || !x->failure[0]);
}

void calls_send(struct peers *p)
{
    struct list_node round = {0};
    bool is_writer_barred = false; /* a call to it waits, and later ones must not overtake that */
    struct err err;

    /* A route that runs here may start and cancel calls. */
    list_init(&round);
    while (!list_is_empty(&p->queued))
        move_to(call_at(p->queued.next), &round, CALL_QUEUED);
    while (!list_is_empty(&round)) {
        struct call *c = call_at(round.next);
        struct peer *x = target_of(c);
        int64_t resend_ms = c->resend_ms;

        if (x && (x->server.is_self || outbound_is_ready(x)) &&
            !(c->is_for_writer && is_writer_barred) && resend_ms <= loop_now_ms(c->task.loop) &&
            (!resend_ms || may_wait(c, x))) {
            send_to(c, x);
            is_writer_barred |= c->state == CALL_QUEUED; /* this server has refused it */
        } else if (may_wait(c, x)) {
            is_writer_barred |= c->is_for_writer;
            list_remove(&c->handle.link);
            requeue(c);
            c->resend_ms = resend_ms;
        } else {
            explain_unsent(c, &err);
            settle(c, &err, STR_NONE, 0);
        }
    }
}

static struct call *call_new(struct peers *p, const struct peer_question *q, int64_t default_ms,
                             peer_done_fn *done, void *arg)
{
    struct call *c = MEM_NEW(struct call);
    struct err err;

    c->handle.cancel = cancel;
    list_push(&p->queued, &c->handle.link);
    c->peers = p;
    c->number = ++p->last_number;
    c->follows = q->follows;
    c->here.on_answer = on_own_answer;
    c->done = done;
    c->arg = arg;
    arena_init(&c->arena);
    c->route = arena_str(&c->arena, str_from(q->route));
    task_init(&c->task, p->server->loop, run);
    timer_init(&c->timer, &c->task, NOTE_LATE);
    timer_in(&c->timer, q->timeout_ms ? q->timeout_ms : default_ms);
    task_wake(&p->task, PEERS_SEND);
    if (q->body.n <= PEERS_BODY_BYTES) {
        c->body = arena_str(&c->arena, q->body);
    } else {
        (void)err_set(&err, ERR_LIMIT, "the request is too large to pass between servers");
        settle(c, &err, STR_NONE, 0);
    }
    return c;
}

struct peer_call *peers_call(struct peers *p, struct str server, const struct peer_question *q,
                             peer_done_fn *done, void *arg)
{
    struct call *c = call_new(p, q, PEERS_ASK_MS, done, arg);
    const struct peer *x = peer_of(p, server);

    if (x)
        name_target(c, x);
    else
        c->answer.server = c->answer.name = arena_str(&c->arena, server);
    return done ? &c->handle : NULL;
}

struct peer_call *peers_call_writer(struct peers *p, const struct peer_question *q,
                                    peer_done_fn *done, void *arg)
{
    struct call *c = call_new(p, q, PEERS_WRITE_MS, done, arg);

    c->is_for_writer = true;
    c->queue_until_ms = loop_now_ms(p->server->loop) + PEERS_WRITER_MS;
    return done ? &c->handle : NULL;
}

/* No server has this route, so the writer of any release answers at once. */
struct peer_call *peers_await_writer(struct peers *p, peer_done_fn *done, void *arg)
{
    return peers_call_writer(p, &(struct peer_question){.route = "none"}, done, arg);
}
