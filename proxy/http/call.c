#include "proxy/http/call.h"

#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "proxy/http/client.h"
#include "proxy/http/unsent.h"
#include "proxy/upstream/health/withdrawn.h"

enum { N_TIMER = 1 << STREAM_NOTE_BITS, N_UPSTREAM = 2 << STREAM_NOTE_BITS };

static void free_call(struct reap *r)
{
    mem_free(CONTAINER(r, struct proxy_call, reap));
}

/* Report to outlier detection. Mirrored requests do not count. */
static void report_result(struct proxy_call *c, enum outlier_result result, unsigned status)
{
    const struct cluster *to = c->wait.target.cluster;

    if (c->owner && to->outlier.is_on && c->to.endpoint)
        outlier_report(worker_view(c->worker, to), to, c->to.block, result, status,
                       loop_now_ms(c->worker->loop));
}

/* Release the endpoint and the timer. The response stays readable. */
static void release_endpoint(struct proxy_call *c)
{
    if (!c->to.block)
        return;
    dial_watch_stop(&c->watch);
    if (!c->stream)
        upstream_cancel(&c->wait);
    upstream_request_end(&c->counted);
    adaptive_end(&c->observed, ADAPTIVE_UNKNOWN, loop_now_ms(c->worker->loop));
    pick_end(&c->to);
    timer_stop(&c->timer);
    stat_sub(&c->worker->live.attempts, 1);
}

void call_close(struct proxy_call *c)
{
    struct worker *w = c->worker;

    release_endpoint(c);
    if (c->stream)
        stream_release(c->stream);
    if (c->wait.target.client_id)
        upstream_forget_client(w, c->wait.target.client_id);
    bytes_done(&c->body);
    bytes_done(&c->sent);
    bytes_done(&c->answer);
    task_forget(&c->task);
    list_remove(&c->link);
    list_remove(&c->feed);
    snap_unref(c->snap);
    arena_done(&c->arena);
    if (!c->owner)
        mirrors_of(w)->count--;
    loop_reap(w->loop, &c->reap, free_call);
}

static void end(struct proxy_call *c, enum outcome why)
{
    c->done = true;
    c->outcome = why;
    if (!c->owner) {
        call_close(c);
        return;
    }
    if (c->stream) {
        report_result(c, OUTLIER_CONNECTED, 0);
        adaptive_end(&c->observed,
                     why == OUTCOME_ANSWERED ? adaptive_result_of(c->stream->in_head.status)
                                             : ADAPTIVE_FAILED,
                     loop_now_ms(c->worker->loop));
    }
    if (c->stream && why == OUTCOME_ANSWERED)
        report_result(c, OUTLIER_ANSWER, c->stream->in_head.status);
    else if (why != OUTCOME_OVERFLOW && why != OUTCOME_NO_ENDPOINT) /* not the endpoint's fault */
        report_result(c, OUTLIER_LOCAL, 0);
    release_endpoint(c);
    task_wake(c->owner, c->note);
}

/* Open the stream, or return why that failed. */
static enum outcome connect_stream(struct proxy_call *c)
{
    bool ends = c->complete && c->body.n == 0;
    enum outcome why;

    if (!c->wait.up)
        return c->wait.outcome;
    why = upstream_open(&c->wait, &c->task, 0, &c->stream, &c->counted);
    dial_watch_connected(&c->watch, c->stream);
    if (why == OUTCOME_NONE)
        stream_send_head(c->stream, &c->head, ends);
    return why;
}

static void send_body(struct proxy_call *c)
{
    struct bytes some;

    bytes_init(&some);
    while (c->body.n > 0) {
        size_t n = MIN(c->body.n, stream_room(c->stream));

        if (n == 0)
            return;
        if (c->wait.target.protocol == UPSTREAM_HTTP1 && c->head.framing == HTTP_BODY_LENGTH &&
            c->head.content_length <= LIMIT_REPLAY_LEAST_BYTES)
            bytes_share(&c->sent, &c->body, 0, n);
        bytes_move(&some, &c->body, n);
        stream_send_data(c->stream, &some, false);
        bytes_done(&some);
    }
    if (c->complete && !c->stream->out_ended)
        stream_send_data(c->stream, &some, true);
}

/* Bytes beyond answer_max are dropped. */
static void read_response(struct proxy_call *c)
{
    struct stream *s = c->stream;

    if (s->in.n == 0)
        return;
    bytes_move(&c->answer, &s->in, c->answer_max - c->answer.n);
    bytes_done(&s->in);
    stream_consumed(s);
}

static enum outcome outcome_of(const struct stream *s)
{
    return s->reset == STREAM_RESET_PROTOCOL ? OUTCOME_UPSTREAM_PROTOCOL : OUTCOME_UPSTREAM_CLOSED;
}

/* The endpoint is withdrawn, and has not got the request. */
static void go_elsewhere(struct proxy_call *c)
{
    struct upstream_target target = c->wait.target;
    struct picked next;

    dial_watch_stop(&c->watch);
    adaptive_end(&c->observed, ADAPTIVE_UNKNOWN, loop_now_ms(c->worker->loop));
    upstream_request_end(&c->counted);
    if (c->stream)
        stream_release(c->stream);
    c->stream = NULL;
    if (++c->refusals >= WITHDRAWN_TRIES_MAX ||
        !pick_begin(c->worker, target.cluster, NULL, NULL, NULL, &next)) {
        end(c, OUTCOME_NO_ENDPOINT);
        return;
    }
    pick_end(&c->to);
    c->to = next;
    bytes_move(&c->sent, &c->body, c->body.n);
    bytes_move(&c->body, &c->sent, c->sent.n);
    target.endpoint = c->to.endpoint;
    target.addr = c->to.addr;
    upstream_get(c->worker, &c->wait, &c->task, N_UPSTREAM, &target);
    dial_watch_start(&c->watch, &c->to, &c->wait, NULL);
}

static void run(struct task *t, unsigned notes)
{
    struct proxy_call *c = CONTAINER(t, struct proxy_call, task);
    enum outcome why = OUTCOME_NONE;

    if (c->done)
        return;
    if (notes & N_TIMER) {
        end(c, OUTCOME_REQUEST_TIMEOUT);
        return;
    }
    if (!c->stream && !c->wait.done)
        return;
    if (!c->stream)
        why = connect_stream(c);
    if (c->stream && c->stream->in_has_head &&
        unsent_is_refusal(c->to.endpoint, &c->stream->in_head)) {
        if (unsent_needs_new_connection(c->to.endpoint, &c->stream->in_head))
            c->wait.target.fresh = true;
        else
            withdrawn_note(c->worker, c->to.endpoint, c->to.block, DIAL_REFUSED);
        why = OUTCOME_NO_ENDPOINT;
    }
    if (why == OUTCOME_NO_ENDPOINT) {
        go_elsewhere(c);
        return;
    }
    if (!c->stream) {
        end(c, why);
        return;
    }
    send_body(c);
    read_response(c);
    if (c->stream->in_ended && (c->owner || c->stream->out_ended))
        end(c, OUTCOME_ANSWERED);
    else if (c->stream->reset != STREAM_RESET_NONE)
        end(c, outcome_of(c->stream));
    else if (c->is_streamed)
        task_wake(c->owner, c->note);
}

/* A call that passes on a client's login is a client by itself. Those of connections count up. */
static uint64_t new_client_id(void)
{
    static _Thread_local uint64_t calls;

    return UINT64_MAX - calls++;
}

static void begin(struct proxy_call *c, const struct call_options *o)
{
    struct upstream_target target = {
        .cluster = o->cluster,
        .endpoint = c->to.endpoint,
        .addr = c->to.addr,
        .identity = o->identity.n ? o->identity : o->snap->root->default_identity,
        .authority = o->host,
        .tunnel_request = o->tunnel_request.n ? arena_str(&c->arena, o->tunnel_request) : STR_NONE,
        .protocol = o->protocol,
        .client_id = c->head.has_connection_login ? new_client_id() : 0,
    };

    stat_add(&c->worker->live.attempts, 1);
    timer_in(&c->timer, o->timeout_ms);
    upstream_get(c->worker, &c->wait, &c->task, N_UPSTREAM, &target);
    dial_watch_start(&c->watch, &c->to, &c->wait, NULL);
}

static bool pick(struct worker *w, const struct call_options *o, struct picked *out)
{
    if (o->caller)
        return client_pick(o->caller, o->cluster, o->original, NULL, NULL, out) == OUTCOME_NONE;
    if (o->cluster->kind == CLUSTER_ENDPOINTS)
        withdrawn_probe(w, o->cluster,
                        o->identity.n ? o->identity : o->snap->root->default_identity, NULL);
    return pick_begin(w, o->cluster, o->original, NULL, NULL, out);
}

struct proxy_call *call_open(struct worker *w, const struct call_options *o)
{
    struct proxy_call *c;
    struct picked to;

    if (o->tunnel_request.n > 0)
        pick_begin_at(w, o->cluster, &o->proxy, &to);
    else if (!pick(w, o, &to))
        return NULL;
    c = MEM_NEW(struct proxy_call);
    c->worker = w;
    c->snap = snap_ref(o->snap);
    c->to = to;
    if (o->owner) /* nobody waits for a mirrored request */
        pick_observe(&c->to, &c->observed);
    c->owner = o->owner;
    c->note = o->note;
    c->answer_max = o->answer_max;
    c->is_streamed = o->is_streamed;
    arena_init(&c->arena);
    bytes_init(&c->body);
    bytes_init(&c->sent);
    bytes_init(&c->answer);
    if (o->body)
        bytes_share(&c->body, o->body, 0, o->body->n);
    c->complete = !o->has_more;
    http_head_copy(&c->head, o->head, &c->arena);
    task_init(&c->task, w->loop, run);
    timer_init(&c->timer, &c->task, N_TIMER);
    list_init(&c->feed);
    list_init(&c->link);
    if (!o->owner) {
        list_push(&mirrors_of(w)->calls, &c->link);
        mirrors_of(w)->count++;
    }
    begin(c, o);
    return c;
}

bool call_feed(struct proxy_call *c, const struct bytes *from, size_t n)
{
    if (c->body.n + n > (c->is_streamed ? c->answer_max : LIMIT_STREAM_HIGH)) {
        end(c, OUTCOME_OVERFLOW);
        return false;
    }
    bytes_share(&c->body, from, 0, n);
    if (c->stream)
        task_wake(&c->task, STREAM_NOTE_ROOM);
    return true;
}

void call_finish(struct proxy_call *c)
{
    list_remove(&c->feed);
    c->complete = true;
    if (c->stream)
        task_wake(&c->task, STREAM_NOTE_ROOM);
}
