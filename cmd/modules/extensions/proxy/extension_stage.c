/* Passes messages from stage to stage, and applies the verdicts of the engines. */
#include "cmd/modules/extensions/proxy/extension_parts.h"

#include "mesh/base/limits.h"
#include "proxy/http/retry.h"

/* ---- from stage to stage ---- */

struct extension_stage *extension_stage_of(struct extension_run *r, bool is_response)
{
    return !r ? NULL : is_response ? &r->response : &r->request;
}

struct extension_stage *extension_first_stage(const struct extension_flow *f, bool is_response)
{
    return extension_stage_of(is_response ? f->last : f->first, is_response);
}

static struct extension_stage *next_stage(const struct extension_stage *s)
{
    return extension_stage_of(s->is_response ? s->run->previous : s->run->next, s->is_response);
}

static void end_request(struct extension_flow *f)
{
    f->s.in_ended = true;
    f->s.in_ended_ms = f->real->in_ended_ms;
    f->s.in_trailers = f->request_trailers.fields;
    f->s.in_trailer_count = f->request_trailers.count;
    stream_note(&f->s, STREAM_NOTE_END);
}

void extension_pass(struct extension_flow *f, struct extension_stage *next, bool is_response,
                    struct bytes *piece, bool is_last)
{
    size_t n = piece->n;

    if (next) {
        bytes_move(&next->queue, piece, n);
        next->queue_is_last |= is_last;
    } else if (is_response) {
        bytes_move(&f->ready, piece, n);
        f->ready_is_last |= is_last;
    } else if (!f->is_open) {
        bytes_move(&f->raw, piece, n);
        f->raw_is_last |= is_last;
        if (f->hold_max > 0 && (n > 0 || is_last))
            stream_note(&f->s, STREAM_NOTE_DATA);
    } else {
        bytes_move(&f->s.in, piece, n);
        if (n > 0)
            stream_note(&f->s, STREAM_NOTE_DATA);
        if (is_last)
            end_request(f);
    }
}

static void pass_head(struct extension_stage *s)
{
    struct extension_run *r = s->run;
    struct extension_stage *next = next_stage(s);

    s->has_head = false;
    if (s->is_response && next)
        next->has_head = true;
    else if (s->is_response)
        r->flow->head_is_ready = true;
    else if (r->is_awaited)
        task_wake(r->filter->chain->task, r->filter->chain->note);
}

static bool is_tunnel(const struct extension_stage *s)
{
    return s->head->framing == HTTP_BODY_TUNNEL;
}

static void forward(struct extension_stage *s)
{
    /* The bytes of a tunnel are not a body, and end later. */
    bool is_last = s->is_last && !(s->has_head && is_tunnel(s));

    s->is_buffering = s->is_last = false;
    if (s->has_head)
        pass_head(s);
    extension_pass(s->run->flow, next_stage(s), s->is_response, &s->body, is_last);
}

/* ---- in place of a message ---- */

/* The rest of the original response is dropped. */
static void replace_response(struct extension_flow *f, const struct filter_answer *a)
{
    struct stream_info *info = f->chain->info;

    for (struct extension_run *r = f->first; r; r = r->next) {
        bytes_done(&r->response.body);
        bytes_done(&r->response.queue);
        r->response.has_head = r->response.is_waiting = r->response.queue_is_last = false;
    }
    http_head_copy(&f->head, &a->head, &f->s.arena);
    f->head.framing = a->body.n ? HTTP_BODY_LENGTH : HTTP_BODY_NONE;
    f->head.content_length = a->body.n;
    bytes_done(&f->ready);
    bytes_append(&f->ready, a->body);
    f->response_trailers.count = 0;
    f->head_is_ready = f->ready_is_last = f->is_replaced = true;
    f->sees_response = false;
    if (info->outcome == OUTCOME_NONE)
        info->outcome = a->why;
}

static void reply(struct extension_stage *s)
{
    struct extension_run *r = s->run;

    if (s->is_response) {
        replace_response(r->flow, &r->reply);
        return;
    }
    r->has_reply = true;
    if (r->is_awaited)
        task_wake(r->filter->chain->task, r->filter->chain->note);
}

/* Send an error, or reset the stream if the head was already forwarded. */
static void refuse(struct extension_stage *s, enum outcome why)
{
    struct extension_run *r = s->run;

    r->is_over = true;
    if (s->has_head) {
        filter_refusal(r->filter, why, s->is_response ? 500 : outcome_status(why), -1, &r->reply);
        if (s->is_response)
            retry_forbid(extension_info(r)->client, &r->reply.head);
        reply(s);
        return;
    }
    if (extension_info(r)->outcome == OUTCOME_NONE)
        extension_info(r)->outcome = why;
    r->has_reply |= !s->is_response; /* nothing more of the request may pass */
    stream_reset(r->flow->real);
}

/* Reply after the request head was forwarded. extension.c cancels the upstream request once the
 * client has the reply. */
static void reply_late(struct extension_stage *s)
{
    struct extension_flow *f = s->run->flow;

    if (s->is_response || (f->head_is_ready && !f->is_replaced)) {
        refuse(s, s->run->reply.why);
        return;
    }
    s->run->has_reply = true;
    if (f->is_replaced)
        return; /* another reply came first */
    replace_response(f, &s->run->reply);
    f->head.keep_alive = f->is_complete; /* the rest of the request is not read */
    f->is_left = true;
}

/* ---- calling engines ---- */

/* Send 100 Continue if the client waits for it. */
static void send_continue(struct extension_flow *f)
{
    struct http_head h;

    if (!f->s.in_head.expect_continue || f->is_complete || f->real->in_body_bytes > 0)
        return;
    f->s.in_head.expect_continue = false;
    http_head_init(&h, &f->s.arena, false);
    h.status = 100;
    stream_send_head(f->real, &h, false);
}

static void apply_verdict(struct extension_stage *s, enum extension_verdict v)
{
    struct extension_run *r = s->run;
    struct extension_flow *f = r->flow;
    bool *sees = s->is_response ? &f->sees_response : &f->sees_request;

    *sees = *sees || ((s->sees_body || v == EXTENSION_MORE) && !s->keeps_length);
    if (v == EXTENSION_WAIT) {
        s->is_waiting = true;
    } else if (v == EXTENSION_MORE && s->body.n > r->body_bytes_max) {
        refuse(s, OUTCOME_BODY_TOO_LONG);
    } else if ((v == EXTENSION_MORE || v == EXTENSION_PEEK) && !s->is_last) {
        s->is_buffering = true;
        s->is_peeking = v == EXTENSION_PEEK;
        if (!s->is_response)
            send_continue(f);
    } else if (v == EXTENSION_REPLY) {
        if (s->has_head)
            reply(s);
        else
            reply_late(s);
    } else if (v == EXTENSION_GO || r->extension->failure == EXTENSION_PASSES) {
        if (v != EXTENSION_GO) {
            r->is_over = true;
            extension_info(r)->flags |= RF_FO;
        }
        forward(s);
    } else {
        refuse(s, OUTCOME_EXTENSION_FAILED);
    }
}

void extension_process_head(struct extension_stage *s)
{
    struct extension_run *r = s->run;

    s->has_started = true;
    s->is_last = is_tunnel(s) || (s->queue_is_last && s->queue.n == 0);
    if (s->is_last && !is_tunnel(s))
        s->queue_is_last = false;
    if (r->is_over)
        apply_verdict(s, EXTENSION_GO);
    else
        apply_verdict(s, r->engine ? r->engine->head(s) : EXTENSION_FAIL);
}

static void resume(struct extension_stage *s)
{
    struct proxy_call *call = s->call;
    enum extension_verdict v;

    s->is_waiting = s->is_ready = false;
    v = s->run->engine->resume(s);
    if (call && s->call == call) { /* the engine has not started another call */
        call_close(call);
        s->call = NULL;
    }
    apply_verdict(s, v);
}

static void process_piece(struct extension_stage *s)
{
    struct extension_run *r = s->run;

    bytes_move(&s->body, &s->queue, s->queue.n);
    s->is_last = s->queue_is_last;
    s->queue_is_last = false;
    if (s->is_buffering && !s->is_peeking && s->body.n > r->body_bytes_max)
        refuse(s, OUTCOME_BODY_TOO_LONG);
    else if (r->is_over || (!s->sees_body && !s->is_buffering))
        apply_verdict(s, EXTENSION_GO);
    else
        apply_verdict(s, r->engine->body(s));
}

size_t extension_buffer_room(const struct extension_flow *f, bool is_response)
{
    size_t room = 0;

    for (struct extension_run *r = f->first; r; r = r->next) {
        if (extension_stage_of(r, is_response)->is_buffering) /* one more byte shows an excess */
            room = MAX(room, MAX(r->body_bytes_max, LIMIT_EXTENSION_BODY_BYTES) + 1);
    }
    return room;
}

bool extension_step(struct extension_stage *s)
{
    struct extension_flow *f = s->run->flow;

    if (s->is_waiting) {
        if (!s->is_ready && !(s->call && s->call->done))
            return false;
        resume(s);
    } else if (s->is_response && !s->has_started) {
        if (!s->has_head)
            return false;
        extension_process_head(s);
    } else {
        if ((s->run->has_reply && !s->is_response) || (s->queue.n == 0 && !s->queue_is_last) ||
            (!s->is_response && !f->is_open && f->hold_max == 0 &&
             extension_buffer_room(f, false) == 0))
            return false;
        process_piece(s);
    }
    return !f->is_replaced || !s->is_response;
}
