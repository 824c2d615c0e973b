#include "cmd/modules/extensions/proxy/wasm_relay.h"

#include "cmd/modules/extensions/proxy/wasm_attributes.h"
#include "cmd/modules/extensions/proxy/wasm_link.h"
#include "mesh/base/bounded.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "proxy/worker/worker.h"

#define FINISH_POLL_MS 10 /* there is no event for the last byte written */

enum { N_GO = 1 << IO_NOTE_BITS };
enum direction { FROM_CLIENT, TO_CLIENT, DIRECTIONS }; /* as WASM_PASS counts them */

struct queue {
    struct bytes bytes;
    bool has_ended;
};

/* One direction at one module. */
struct lane {
    struct queue in; /* not yet sent to the module */
    /* sent to the module and not passed on; passes unchanged if it fails open */
    struct bytes held;
    bool is_awaited; /* the module has not answered the last event */
    bool knows_end;
    int64_t since_ms; /* of that event */
};

struct stage {
    struct wasm_request request;
    struct wasm_relay *relay;
    const struct extension *extension;
    struct lane lanes[DIRECTIONS];
    bool has_begun, is_open, has_failed, knows_upstream;
    bool is_over_limit; /* the failure never fails open, since a client could provoke it */
};

struct wasm_relay {
    struct relay base;
    struct task task;
    struct timer timer;
    struct reap reap;
    struct client *client;
    struct task *owner;
    unsigned note;
    struct stream_info info;
    struct arena arena;
    struct io ends[DIRECTIONS];   /* where each direction is read: the client's io, the pair */
    struct queue out[DIRECTIONS]; /* after the last stage */
    bool is_finishing;
    size_t count;
    struct stage stages[];
};

static int64_t now(const struct wasm_relay *r)
{
    return loop_now_ms(r->task.loop);
}

static void set_state(struct wasm_relay *r, enum relay_state state)
{
    r->base.state = state;
    task_wake(r->owner, r->note);
}

/* Reset both sides, so that neither mistakes the failure for the end of data. */
static void cut(struct wasm_relay *r, enum outcome why)
{
    if (r->base.outcome == OUTCOME_NONE)
        r->base.outcome = why;
    io_reset(&r->ends[FROM_CLIENT]);
    io_reset(&r->ends[TO_CLIENT]);
    set_state(r, RELAY_OVER);
}

/* Set the timer. False if the time has passed. */
static bool wait_until(struct wasm_relay *r, int64_t at_ms)
{
    if (at_ms > now(r) && (r->timer.at_ms == 0 || at_ms < r->timer.at_ms))
        timer_set(&r->timer, at_ms);
    return at_ms > now(r);
}

/* The i-th in that direction. */
static struct stage *stage_at(struct wasm_relay *r, enum direction d, size_t i)
{
    return &r->stages[d == FROM_CLIENT ? i : r->count - 1 - i];
}

static struct queue *queue_behind(struct stage *s, enum direction d)
{
    if (s == stage_at(s->relay, d, s->relay->count - 1))
        return &s->relay->out[d];
    return &(d == FROM_CLIENT ? s + 1 : s - 1)->lanes[d].in;
}

/* ---- messages from a module ---- */

static void handle_pass(struct stage *s, const struct wasm_frame *f)
{
    enum direction d = f->number ? TO_CLIENT : FROM_CLIENT;
    struct queue *next = queue_behind(s, d);
    struct lane *l = &s->lanes[d];

    bytes_drop(&l->held, (size_t)MIN(f->value, l->held.n));
    s->is_open |= d == FROM_CLIENT;
    if (next->bytes.n > WASM_FRAME_MAX) /* a module's timer could write without end */
        s->has_failed = s->is_over_limit = true;
    else if (!next->has_ended)
        bytes_append(&next->bytes, f->body);
    next->has_ended |= l->knows_end && f->more == WASM_LAST;
}

static void on_message(struct wasm_request *request, const struct wasm_frame *f)
{
    struct stage *s = CONTAINER(request, struct stage, request);
    struct wasm_relay *r = s->relay;

    task_wake(&r->task, N_GO);
    if (!f || s->has_failed) {
        /* a restarted process does not know this connection */
        s->has_failed |= request->link->state == WASM_LINK_FAILED;
    } else if (f->kind == WASM_ACTION) {
        s->lanes[f->more == WASM_UPSTREAM_DATA].is_awaited = false;
    } else if (f->kind == WASM_PASS) {
        handle_pass(s, f);
    } else if (f->kind == WASM_CLOSE && r->base.outcome == OUTCOME_NONE) {
        /* what it has passed still reaches the client */
        queue_behind(s, TO_CLIENT)->has_ended = true;
        r->base.outcome = OUTCOME_EXTENSION_CLOSED;
        r->is_finishing = true;
        task_wake(r->owner, r->note);
    }
}

/* ---- events for a module ---- */

static void send_event(struct stage *s, struct lane *l, struct wasm_frame *f)
{
    f->context = s->request.context;
    l->is_awaited = true;
    l->since_ms = now(s->relay);
    s->has_failed |= !wasm_link_send(s->request.link, f);
}

static void begin(struct stage *s)
{
    const struct wasm_link *link = s->request.link;
    struct wasm_frame f = {.kind = WASM_CONNECTION};
    struct buf attributes;

    if (link->state != WASM_LINK_READY) {
        s->has_failed = link->state == WASM_LINK_FAILED ||
                        !wait_until(s->relay, s->lanes[FROM_CLIENT].since_ms + WASM_READY_MS);
        return;
    }
    buf_init(&attributes, WASM_FRAME_MAX);
    if (link->sees & WASM_SEES_ATTRIBUTES)
        wasm_put_attributes(&s->relay->info, true, &attributes, &f.more_fields.count);
    f.more_fields.bytes = buf_str(&attributes);
    s->has_begun = true;
    send_event(s, &s->lanes[FROM_CLIENT], &f);
    buf_done(&attributes);
}

static void send_data(struct stage *s, enum direction d)
{
    struct wasm_frame f = {.kind = d == FROM_CLIENT ? WASM_DOWNSTREAM_DATA : WASM_UPSTREAM_DATA};
    struct lane *l = &s->lanes[d];
    const struct queue *next = queue_behind(s, d);
    size_t n = MIN(l->in.bytes.n, LIMIT_EXTENSION_BODY_BYTES - l->held.n);
    struct buf attributes;
    char *text;

    if (l->is_awaited || next->has_ended || next->bytes.n >= LIMIT_STREAM_HIGH)
        return;
    if (l->knows_end || l->held.n == LIMIT_EXTENSION_BODY_BYTES) {
        s->has_failed = !wait_until(s->relay, l->since_ms + WASM_SILENT_MS);
        s->is_over_limit = s->has_failed && l->held.n == LIMIT_EXTENSION_BODY_BYTES;
        return;
    }
    if (n == 0 && !l->in.has_ended)
        return;
    text = mem_alloc(n);
    f.body = (struct str){text, bytes_copy_out(&l->in.bytes, 0, text, n)};
    bytes_move(&l->held, &l->in.bytes, n);
    l->knows_end = l->in.has_ended && l->in.bytes.n == 0;
    f.number = l->knows_end ? WASM_LAST : 0;
    buf_init(&attributes, WASM_FRAME_MAX);
    if (d == TO_CLIENT && !s->knows_upstream && s->relay->base.tunnel &&
        s->request.link->sees & WASM_SEES_ATTRIBUTES) {
        wasm_put_attributes(s->relay->base.tunnel, false, &attributes, &f.more_fields.count);
        s->knows_upstream = true;
    }
    f.more_fields.bytes = buf_str(&attributes);
    send_event(s, l, &f);
    buf_done(&attributes);
    mem_free(text);
}

static void bypass(struct stage *s, enum direction d)
{
    struct queue *next = queue_behind(s, d);
    struct lane *l = &s->lanes[d];

    s->is_open = true;
    s->relay->client->flags |= RF_FO;
    if (next->has_ended || next->bytes.n >= LIMIT_STREAM_HIGH)
        return;
    bytes_move(&next->bytes, &l->held, l->held.n);
    bytes_move(&next->bytes, &l->in.bytes, l->in.bytes.n);
    next->has_ended = l->in.has_ended;
}

/* False if the module has failed and the connection must close. */
static bool step(struct stage *s, enum direction d)
{
    if (s != s->relay->stages && !s[-1].is_open)
        return true;
    if (!s->has_failed && !s->has_begun)
        begin(s);
    if (!s->has_failed && s->has_begun)
        send_data(s, d);
    if (!s->has_failed)
        return true;
    if (s->is_over_limit || s->extension->failure != EXTENSION_PASSES)
        return false;
    bypass(s, d);
    return true;
}

/* ---- both ends ---- */

static void fill(struct queue *q, struct io *from)
{
    enum io_step got = IO_OK;
    size_t n;

    while (got == IO_OK && !q->has_ended && q->bytes.n < LIMIT_STREAM_HIGH)
        got = io_read(from, &q->bytes, LIMIT_STREAM_HIGH, &n);
    q->has_ended |= got == IO_EOF;
    io_want_read(from, got == IO_AGAIN);
}

static void drain(struct queue *q, struct io *to)
{
    if (q->bytes.n && io_pending(to) < LIMIT_STREAM_HIGH)
        (void)io_write(to, &q->bytes); /* a failure shows in run */
    if (q->has_ended && q->bytes.n == 0)
        io_shutdown(to);
}

/* False as for step(). Runs again if bytes have moved, since that makes room for more. */
static bool advance(struct wasm_relay *r, enum direction d)
{
    bool has_moved = false;
    size_t before;

    fill(&stage_at(r, d, 0)->lanes[d].in, &r->ends[d]);
    for (size_t i = 0; i < r->count; i++) {
        struct stage *s = stage_at(r, d, i);

        before = s->lanes[d].in.bytes.n;
        if (!step(s, d))
            return false;
        has_moved |= s->lanes[d].in.bytes.n != before;
    }
    before = r->out[d].bytes.n;
    drain(&r->out[d], &r->ends[!d]);
    if (has_moved || r->out[d].bytes.n != before)
        timer_in(&r->timer, 0); /* after other tasks */
    return true;
}

static void run(struct task *t, unsigned notes)
{
    struct wasm_relay *r = CONTAINER(t, struct wasm_relay, task);
    struct io *client = &r->ends[FROM_CLIENT];

    (void)notes;
    if (r->base.state == RELAY_OVER)
        return;
    if (r->is_finishing)
        io_want_read(client, false);
    if ((!r->is_finishing && !advance(r, FROM_CLIENT)) || !advance(r, TO_CLIENT))
        cut(r, OUTCOME_EXTENSION_FAILED);
    else if (client->failed || (r->ends[TO_CLIENT].failed && r->base.outcome == OUTCOME_NONE))
        cut(r, OUTCOME_NONE);
    else if (r->is_finishing && (io_is_shut(client) || client->write_error))
        set_state(r, RELAY_OVER);
    else if (r->is_finishing)
        (void)wait_until(r, now(r) + FINISH_POLL_MS);
    else if (r->base.state == RELAY_OPENING && r->stages[r->count - 1].is_open)
        set_state(r, RELAY_OPEN);
}

/* ---- for the connection ---- */

static void add_stage(struct wasm_relay *r, struct worker *w, const struct extension *e)
{
    struct stage *s = &NEXT_SLOT(r->stages, r->count, r->info.listener->extension_count);
    struct wasm_link *link = wasm_link_get(w, e);

    *s = (struct stage){
        .request.on_command = on_message, .relay = r, .extension = e, .has_failed = !link};
    s->lanes[FROM_CLIENT].since_ms = now(r);
    if (link)
        wasm_link_join(link, &s->request);
}

static struct relay *open_relay(struct client *client, const struct stream_info *info,
                                struct io *io, struct bytes *first, unsigned note)
{
    struct worker *w = client->worker;
    const struct listener *l = info->listener;
    struct wasm_relay *r = mem_zalloc(sizeof(*r) + l->extension_count * sizeof(struct stage));
    unsigned shift = io->note_shift;

    r->base.client = &r->ends[FROM_CLIENT];
    r->client = client;
    r->owner = io->task;
    r->note = note;
    r->info = *info;
    r->info.arena = &r->arena;
    arena_init(&r->arena);
    task_init(&r->task, w->loop, run);
    timer_init(&r->timer, &r->task, N_GO);
    for (size_t i = 0; i < l->extension_count; i++) {
        if (l->extensions[i]->module.is_network)
            add_stage(r, w, l->extensions[i]);
    }
    bytes_move(&r->stages[0].lanes[FROM_CLIENT].in.bytes, first, first->n);
    io_move(&r->ends[FROM_CLIENT], io, &r->task, 0);
    io_reset_at_crash(&r->ends[FROM_CLIENT]); /* the owner has only the pair from now on */
    io_pair(&r->ends[TO_CLIENT], &r->task, 0, io, r->owner, shift);
    task_wake(&r->task, N_GO);
    return &r->base;
}

static void finish_relay(struct relay *base)
{
    struct wasm_relay *r = CONTAINER(base, struct wasm_relay, base);

    r->is_finishing = true;
    task_wake(&r->task, N_GO);
}

static void free_relay(struct reap *reap)
{
    mem_free(CONTAINER(reap, struct wasm_relay, reap));
}

static void close_relay(struct relay *base)
{
    struct wasm_relay *r = CONTAINER(base, struct wasm_relay, base);

    if (r->base.state != RELAY_OVER)
        io_reset(&r->ends[FROM_CLIENT]);
    for (size_t i = 0; i < r->count; i++) {
        if (r->stages[i].request.link)
            wasm_link_leave(&r->stages[i].request, &(struct wasm_frame){.kind = WASM_END});
    }
    for (enum direction d = 0; d < DIRECTIONS; d++) {
        for (size_t i = 0; i < r->count; i++) {
            bytes_done(&r->stages[i].lanes[d].in.bytes);
            bytes_done(&r->stages[i].lanes[d].held);
        }
        bytes_done(&r->out[d].bytes);
        io_close(&r->ends[d]);
    }
    arena_done(&r->arena);
    timer_stop(&r->timer);
    task_forget(&r->task);
    loop_reap(r->owner->loop, &r->reap, free_relay);
}

const struct relay_hooks wasm_relay_hooks = {open_relay, finish_relay, close_relay};
