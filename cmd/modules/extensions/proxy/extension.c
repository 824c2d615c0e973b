/* The stream that wraps the client's: both messages pass the stages of all runs, piece by piece.
 *
 * The filters pass in the request head. Until all of them have accepted it, the body is held back,
 * unless an extension buffers it. A reference to that part of the body is kept, because the filters
 * start again when new rules arrive. */
#include "cmd/modules/extensions/proxy/extension_parts.h"

#include <stdio.h>

#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/base/printable.h"
#include "mesh/os/problems.h"
#include "proxy/worker/worker.h"

#define QUOTED_MAX 256u /* bytes of the code's text in a problem */

enum {
    N_STAGE = 1 << STREAM_NOTE_BITS,
    N_KICK = 2 << STREAM_NOTE_BITS,
    N_RULES = 4 << STREAM_NOTE_BITS
};

static struct extension_flow *flow_of(const struct stream *s)
{
    return CONTAINER((struct stream *)(uintptr_t)s, struct extension_flow, s);
}

/* ---- the client's side ---- */

static size_t pending(const struct extension_flow *f, bool is_response)
{
    size_t n = is_response ? f->ready.n : f->raw.n + f->s.in.n;

    for (struct extension_run *r = f->first; r; r = r->next)
        n += extension_stage_of(r, is_response)->queue.n +
             extension_stage_of(r, is_response)->body.n;
    return n;
}

static void read_request(struct extension_flow *f)
{
    struct stream *real = f->real;
    size_t room = extension_buffer_room(f, false),
           most = room ? room : MAX(LIMIT_STREAM_HIGH, f->hold_max), has = pending(f, false);
    struct bytes piece;

    if (f->is_complete || real->reset != STREAM_RESET_NONE)
        return;
    bytes_init(&piece);
    if (has < most)
        bytes_move(&piece, &real->in, most - has);
    f->s.in_body_bytes = real->in_body_bytes;
    if (!f->is_open && piece.n > 0)
        bytes_share(&f->given, &piece, 0, piece.n);
    f->is_complete = real->in_ended && real->in.n == 0;
    if (f->is_complete) {
        for (size_t i = 0; i < real->in_trailer_count; i++)
            http_add(&f->request_trailers, real->in_trailers[i].name, real->in_trailers[i].value);
        if (!f->is_open)
            f->s.in_ended =
                true; /* until the flow is open, this only means that the client is done */
    }
    if (piece.n > 0) {
        stream_consumed(real);
        stream_note(&f->s, STREAM_NOTE_DATA);
    }
    extension_pass(f, extension_first_stage(f, false), false, &piece, f->is_complete);
}

/* Update the framing: an extension may have changed the length of the body. */
static void update_framing(struct http_head *h, const struct bytes *body, bool is_whole)
{
    if (h->framing == HTTP_BODY_TUNNEL)
        return;
    if (is_whole) {
        h->framing = body->n > 0 ? HTTP_BODY_LENGTH : HTTP_BODY_NONE;
        h->content_length = body->n;
    } else if (h->framing == HTTP_BODY_LENGTH) {
        h->framing = HTTP_BODY_CHUNKED;
    }
}

static void send_head(struct extension_flow *f)
{
    struct stream_info *info = f->chain->info;
    bool is_whole = f->ready_is_last && f->response_trailers.count == 0,
         ends = is_whole && f->ready.n == 0;

    if (f->sees_response && !(ends && !http_has_body(&f->head)))
        update_framing(&f->head, &f->ready, is_whole);
    f->head_is_sent = true;
    info->response = &f->head;
    info->status = f->head.status;
    info->response_head_bytes = http_head_bytes(&f->head);
    stream_send_head(f->real, &f->head, ends);
    f->s.out_ended = ends;
}

static void flush(struct extension_flow *f)
{
    struct stream *real = f->real;
    bool has_trailers = f->response_trailers.count > 0, ends;
    struct bytes some;

    if (!f->head_is_ready || f->s.out_ended || real->reset != STREAM_RESET_NONE)
        return;
    if (!f->head_is_sent)
        send_head(f);
    bytes_init(&some);
    bytes_move(&some, &f->ready, MIN(f->ready.n, stream_room(real)));
    ends = f->ready_is_last && f->ready.n == 0;
    if (!f->s.out_ended && (some.n > 0 || (ends && !has_trailers)))
        stream_send_data(real, &some, ends && !has_trailers);
    if (!f->s.out_ended && ends && has_trailers)
        stream_send_trailers(real, f->response_trailers.fields, f->response_trailers.count);
    f->s.out_ended = ends;
    f->s.out_body_bytes = real->out_body_bytes;
}

static void pump(struct extension_flow *f)
{
    for (struct extension_run *r = f->first; r; r = r->next) {
        while (extension_step(&r->request))
            ;
    }
    for (struct extension_run *r = f->last; r && !f->is_replaced; r = r->previous) {
        while (extension_step(&r->response))
            ;
    }
    flush(f);
}

/* Wake the stages that wait for rules: there is a new snapshot, or their time is up. */
static void end_parking(struct extension_flow *f)
{
    for (struct extension_run *r = f->first; r; r = r->next) {
        for (int i = 0; i < 2; i++) {
            struct extension_stage *s = extension_stage_of(r, i);

            if (!s->is_parked)
                continue;
            worker_unpark(&s->park);
            timer_stop(&s->timer);
            s->is_parked = false;
            s->is_ready = true;
        }
    }
}

static void run(struct task *t, unsigned notes)
{
    struct extension_flow *f = CONTAINER(t, struct extension_flow, task);
    struct stream *real = f->real, *s = &f->s;
    bool had_ended = s->out_ended;

    if (notes & N_RULES)
        end_parking(f);
    read_request(f);
    pump(f);
    read_request(f); /* a stage that has begun to buffer raises the limit */
    if (notes & (STREAM_NOTE_ROOM | N_STAGE | N_RULES) || s->out_ended != had_ended)
        stream_note(s, STREAM_NOTE_ROOM);
    if ((real->reset != STREAM_RESET_NONE || (f->is_left && s->out_ended)) &&
        s->reset == STREAM_RESET_NONE) {
        s->reset = real->reset != STREAM_RESET_NONE ? real->reset : STREAM_RESET_LOCAL;
        stream_note(s, STREAM_NOTE_RESET);
    }
}

/* ---- as the exchange sees it ---- */

static void op_send_head(struct stream *s, const struct http_head *h, bool end)
{
    struct extension_flow *f = flow_of(s);
    struct extension_stage *first = extension_first_stage(f, true);

    if (h->status < 200 && h->status != 101) {
        stream_send_head(f->real, h, end);
        return;
    }
    s->out_head_sent = true;
    if (f->is_replaced)
        return;
    f->is_answered = end;
    http_head_copy(&f->head, h, &s->arena);
    if (first) {
        first->has_head = true;
        first->queue_is_last = end;
    } else {
        f->head_is_ready = true;
        f->ready_is_last = end;
    }
    pump(f);
}

static void op_send_data(struct stream *s, struct bytes *from, bool end)
{
    struct extension_flow *f = flow_of(s);

    if (f->is_answered || f->is_replaced) {
        bytes_done(from); /* the response is complete or was replaced */
        return;
    }
    f->is_answered = end;
    extension_pass(f, extension_first_stage(f, true), true, from, end);
    pump(f);
}

static void op_send_trailers(struct stream *s, const struct http_field *fields, size_t count)
{
    struct extension_flow *f = flow_of(s);
    struct bytes none;

    for (size_t i = 0; i < count && !f->is_answered && !f->is_replaced; i++)
        http_add(&f->response_trailers, fields[i].name, fields[i].value);
    bytes_init(&none);
    op_send_data(s, &none, true);
}

static size_t op_room(const struct stream *s)
{
    const struct extension_flow *f = flow_of(s);
    size_t room = extension_buffer_room(f, true), most = room ? room : stream_room(f->real),
           has = pending(f, true);

    if (f->is_replaced)
        return LIMIT_STREAM_HIGH;
    return has < most ? most - has : 0;
}

static void op_consumed(struct stream *s)
{
    task_wake(&flow_of(s)->task, N_KICK);
}

static void op_reset(struct stream *s)
{
    stream_reset(flow_of(s)->real);
}

static void op_release(struct stream *s)
{
    struct extension_flow *f = flow_of(s);

    stream_release(f->real);
    task_forget(&f->task);
    bytes_done(&f->raw);
    bytes_done(&f->given);
    bytes_done(&f->ready);
    facts_done(&f->facts);
    stream_free(s);
}

static const struct codec_ops ops = {
    .send_head = op_send_head,
    .send_data = op_send_data,
    .send_trailers = op_send_trailers,
    .room = op_room,
    .consumed = op_consumed,
    .reset = op_reset,
    .release = op_release,
};

struct stream *extension_flow_new(struct stream *s, struct filter_chain *chain)
{
    struct extension_flow *f = MEM_NEW(struct extension_flow);

    stream_init(&f->s, &f->codec);
    f->codec = (struct codec){.ops = &ops, .loop = s->codec->loop, .is_server = true};
    f->real = s;
    f->chain = chain;
    f->s.in_head = s->in_head; /* filters edit this copy */
    f->s.in_has_head = true;
    f->s.started_ms = s->started_ms;
    http_head_init(&f->request_trailers, &f->s.arena, true);
    http_head_init(&f->response_trailers, &f->s.arena, false);
    task_init(&f->task, s->codec->loop, run);
    stream_own(s, &f->task, 0); /* buffered input is read when the first run begins */
    chain->extensions = f;
    chain->head = &f->s.in_head;
    chain->body = &f->raw;
    return &f->s;
}

bool extension_flow_hold(struct filter_chain *chain, size_t max)
{
    struct extension_flow *f = chain->extensions;

    f->hold_max = max;
    read_request(f);
    pump(f);
    return f->raw.n >= max || f->raw_is_last;
}

void extension_flow_open(struct filter_chain *chain)
{
    struct extension_flow *f = chain->extensions;
    bool is_last = f->raw_is_last;

    f->is_open = true;
    f->hold_max = 0;
    f->s.in_ended = f->raw_is_last = false;
    bytes_done(&f->given);
    extension_pass(f, NULL, false, &f->raw, is_last);
    read_request(f);
    pump(f);
    if (f->sees_request && (f->s.in.n > 0 || http_has_body(&f->s.in_head)))
        update_framing(&f->s.in_head, &f->s.in, f->s.in_ended && f->s.in_trailer_count == 0);
}

/* ---- runs ---- */

static void stage_init(struct extension_stage *s, struct extension_run *r, bool is_response)
{
    struct extension_flow *f = r->flow;

    s->run = r;
    s->is_response = is_response;
    s->head = is_response ? &f->head : &f->s.in_head;
    s->trailers = is_response ? &f->response_trailers : &f->request_trailers;
    bytes_init(&s->body);
    bytes_init(&s->queue);
    list_init(&s->park.link);
    timer_init(&s->timer, &f->task, N_RULES);
}

static struct extension_run *add_run(struct filter_run *filter, const struct extension *e,
                                     const struct extension_engine *engine)
{
    struct extension_flow *f = filter->chain->extensions;
    struct extension_run *r =
        arena_zalloc(filter->chain->info->arena, sizeof(*r) + (engine ? engine->state_bytes : 0));

    r->extension = e;
    r->engine = engine;
    r->flow = f;
    r->filter = filter;
    filter->chain->info->facts = &f->facts;
    r->body_bytes_max = LIMIT_EXTENSION_BODY_BYTES;
    stage_init(&r->request, r, false);
    stage_init(&r->response, r, true);
    read_request(f);
    r->previous = f->last;
    if (f->last)
        f->last->next = r;
    else
        f->first = r;
    f->last = r;
    return r;
}

struct extension_run *extension_begin_at_response(struct filter_run *filter,
                                                  const struct extension *e,
                                                  const struct extension_engine *engine)
{
    struct extension_run *r = add_run(filter, e, engine);

    r->has_reply = true; /* so nothing of the request reaches it */
    return r;
}

struct extension_run *extension_begin(struct filter_run *filter, const struct extension *e,
                                      const struct extension_engine *engine)
{
    struct extension_run *r = add_run(filter, e, engine);
    struct extension_flow *f = r->flow;

    f->hold_max = 0;
    bytes_move(&r->request.queue, &f->raw, f->raw.n);
    r->request.queue_is_last = f->raw_is_last;
    f->raw_is_last = false;
    r->request.has_head = true;
    extension_process_head(&r->request);
    pump(f);
    return r;
}

enum filter_verdict extension_head_verdict(struct extension_run *r, struct filter_answer *answer)
{
    r->is_awaited = r->request.has_head && !r->has_reply;
    if (r->is_awaited)
        return FILTER_PAUSE;
    if (r->has_reply)
        *answer = r->reply;
    return r->has_reply ? FILTER_REPLY : FILTER_CONTINUE;
}

static void stage_done(struct extension_stage *s)
{
    if (s->call)
        call_close(s->call);
    s->call = NULL;
    worker_unpark(&s->park);
    timer_stop(&s->timer);
    bytes_done(&s->body);
    bytes_done(&s->queue);
}

/* Restarted filters see the body from its beginning. */
static void rewind_body(struct extension_flow *f)
{
    bytes_done(&f->raw);
    bytes_share(&f->raw, &f->given, 0, f->given.n);
    f->raw_is_last = f->is_complete;
    f->sees_request = false;
}

void extension_end(struct extension_run *r)
{
    struct extension_flow *f = r->flow;

    if (r->engine && r->engine->end)
        r->engine->end(r);
    stage_done(&r->request);
    stage_done(&r->response);
    if (r->previous)
        r->previous->next = r->next;
    else
        f->first = r->next;
    if (r->next)
        r->next->previous = r->previous;
    else
        f->last = r->previous;
    if (!f->first && !f->is_open)
        rewind_body(f);
}

/* ---- what engines may do ---- */

static bool begin_call(struct extension_stage *s, const struct call_options *o, struct task *owner,
                       struct proxy_call **out)
{
    struct call_options mine = *o;

    if (!mine.snap)
        mine.snap = s->run->filter->chain->snap;
    mine.owner = owner;
    mine.note = N_STAGE;
    *out = call_open(extension_worker(s->run), &mine);
    return *out != NULL;
}

bool extension_call(struct extension_stage *s, const struct call_options *o)
{
    if (s->call)
        call_close(s->call);
    return begin_call(s, o, &s->run->flow->task, &s->call);
}

bool extension_send(struct extension_stage *s, const struct call_options *o)
{
    struct proxy_call *ignored;

    return mirrors_of(extension_worker(s->run))->count < LIMIT_MIRRORS &&
           begin_call(s, o, NULL, &ignored);
}

void extension_drain_client(struct extension_run *r)
{
    if (r->flow->real->reset == STREAM_RESET_NONE)
        codec_drain(r->flow->real->codec);
}

struct str extension_printable(struct str s)
{
    size_t n = 0, size;

    while (n < MIN(s.n, QUOTED_MAX) && (size = printable_size(str_sub(s, n, 4))) > 0)
        n += size;
    return str_sub(s, 0, n);
}

void extension_report_cluster(const struct extension *e, struct str name)
{
    char text[2 * QUOTED_MAX];

    (void)snprintf(text, sizeof(text),
                   "calls the cluster \"%.*s\", which does not exist, and may let requests pass "
                   "unchecked: map the name to a service that this host sees, with the annotation "
                   "weft/clusters: NAME=HOST:PORT",
                   STR_ARG(extension_printable(name)));
    if (e->kind == EXTENSION_LUA)
        problem_raise_on(e->name, PROBLEM_LUA_CLUSTER, "the script of %.*s %s", STR_ARG(e->name),
                         text);
    else
        problem_raise_on(e->name, PROBLEM_WASM_CLUSTER, "the module of %.*s %s", STR_ARG(e->name),
                         text);
}

void extension_await_rules(struct extension_stage *s, struct str service, int64_t until_ms)
{
    struct extension_flow *f = s->run->flow;

    worker_park(extension_worker(s->run), &s->park, &f->task, N_RULES, service);
    timer_set(&s->timer, until_ms);
    s->is_parked = true;
}

void extension_yield(struct extension_stage *s)
{
    s->is_parked = true;
    task_wake(&s->run->flow->task, N_RULES);
}

void extension_ready(struct extension_stage *s)
{
    s->is_ready = true;
    task_wake(&s->run->flow->task, N_STAGE);
}
