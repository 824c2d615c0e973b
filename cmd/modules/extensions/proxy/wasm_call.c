#include "cmd/modules/extensions/proxy/wasm_call.h"

#include "cmd/modules/extensions/proxy/call_response.h"
#include "cmd/modules/extensions/proxy/extension.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/os/log.h"
#include "mesh/snapshot/directory.h"
#include "proxy/worker/worker.h"

enum { N_CALL = 1, N_RULES = 2, N_TIMER = 4, N_FAILED = 8 };

enum { GRPC_DEADLINE = 4, GRPC_NO_ROOM = 8, GRPC_NO_SERVICE = 14 }; /* of a failed stream */

/* Limit (Wasm): Size of the data in a module's gRPC stream that the other side has not taken.
 * If exceeded: The status `RESOURCE_EXHAUSTED`. */
#define STREAM_BYTES (WASM_FRAME_MAX / 2)
#define STREAM_MS    INT32_MAX /* without a timeout: 24 days */

struct module_call {
    struct task task;
    struct timer timer; /* for rules */
    struct reap reap;
    struct park park;
    struct list_node node;
    struct wasm_link *link;
    struct proxy_call *call; /* NULL: none yet */
    struct arena arena;
    struct http_head head;
    struct str cluster;
    struct bytes body; /* until there is a call */
    int64_t timeout_ms;
    uint32_t id;
    bool is_stream, has_more, is_invalid;
    bool has_sent_head; /* of a stream's response, to the module */
};

/* ---- the end ---- */

static void free_call(struct reap *r)
{
    mem_free(CONTAINER(r, struct module_call, reap));
}

static void end(struct module_call *c)
{
    if (c->call)
        call_close(c->call);
    worker_unpark(&c->park);
    timer_stop(&c->timer);
    task_forget(&c->task);
    list_remove(&c->node);
    bytes_done(&c->body);
    arena_done(&c->arena);
    loop_reap(c->link->worker->loop, &c->reap, free_call);
}

void wasm_calls_end(struct wasm_link *l)
{
    while (!list_is_empty(&l->calls))
        end(CONTAINER(l->calls.next, struct module_call, node));
}

static void put_fields(struct buf *to, uint32_t *count, const struct http_field *fields, size_t n)
{
    for (size_t i = 0; i < n; i++)
        wasm_put_field(to, count, fields[i].name, fields[i].value);
}

/* Send an event with the parts of a response. `head` and `ended`, which has the trailers, may be
 * NULL. */
static void send_response(struct module_call *c, struct wasm_frame *f, const struct http_head *head,
                          const struct stream *ended)
{
    struct buf fields, trailers;
    char status[STR_UINT_MAX];

    buf_init(&fields, WASM_FRAME_MAX / 4);
    buf_init(&trailers, WASM_FRAME_MAX / 4);
    if (head) {
        wasm_put_field(&fields, &f->fields.count, STR(":status"),
                       str_of_uint(head->status, status));
        put_fields(&fields, &f->fields.count, head->fields, head->count);
    }
    if (ended)
        put_fields(&trailers, &f->more_fields.count, ended->in_trailers, ended->in_trailer_count);
    f->fields.bytes = buf_str(&fields);
    f->more_fields.bytes = buf_str(&trailers);
    if (!wasm_link_send(c->link, f))
        log_debug("extension=%.*s: cannot deliver the response to a call",
                  STR_ARG(c->link->extension->name));
    buf_done(&fields);
    buf_done(&trailers);
}

/* As in Envoy, the event has no fields if the response was cut. Nor has it if that is too long. */
static void end_call(struct module_call *c)
{
    struct wasm_frame f = {.kind = WASM_CALL_ENDED, .context = WASM_ROOT, .number = c->id};
    bool has_response = true;
    struct http_head head;
    struct str body;

    if (c->call)
        has_response =
            !extension_call_is_too_long(c->call) && call_response_of(c->call, &head, &body);
    else if (c->is_invalid)
        body = call_response_local(400, "the headers of the call are invalid", &c->arena, &head);
    else
        body = call_response_local(503, outcome_body(OUTCOME_NO_ENDPOINT), &c->arena, &head);
    if (has_response) {
        f.body = body;
        send_response(c, &f, &head, c->call ? c->call->stream : NULL);
    } else {
        send_response(c, &f, NULL, NULL);
    }
    end(c);
}

/* Send what has arrived of a stream's response since the last event. */
static void send_piece(struct module_call *c, struct wasm_frame *f)
{
    const struct stream *s = c->call->stream;
    struct bytes *answer = &c->call->answer;
    char *body = mem_alloc(answer->n);

    f->body = (struct str){body, bytes_copy_out(answer, 0, body, answer->n)};
    bytes_done(answer);
    send_response(c, f, c->has_sent_head ? NULL : &s->in_head, s);
    c->has_sent_head = true;
    mem_free(body);
}

static void fail_stream(struct module_call *c, unsigned status, const char *why)
{
    struct wasm_frame f = {.kind = WASM_STREAM_DATA,
                           .context = WASM_ROOT,
                           .number = c->id,
                           .value = status,
                           .text = str_from(why)};

    send_response(c, &f, NULL, NULL);
    end(c);
}

static void report_stream(struct module_call *c)
{
    struct wasm_frame f = {.kind = WASM_STREAM_DATA, .context = WASM_ROOT, .number = c->id};
    const struct proxy_call *call = c->call;
    bool is_whole = call->done && call->outcome == OUTCOME_ANSWERED;

    if (wasm_link_is_behind(c->link) || call->answer.n == call->answer_max) {
        fail_stream(c, GRPC_NO_ROOM, "the module does not keep up with the response");
        return;
    }
    f.more = is_whole ? WASM_LAST : 0;
    if (call->stream && call->stream->in_has_head &&
        (is_whole || !c->has_sent_head || call->answer.n > 0))
        send_piece(c, &f);
    if (is_whole)
        end(c);
    else if (call->done)
        fail_stream(c,
                    call->outcome == OUTCOME_REQUEST_TIMEOUT ? GRPC_DEADLINE
                    : call->outcome == OUTCOME_OVERFLOW      ? GRPC_NO_ROOM
                                                             : GRPC_NO_SERVICE,
                    outcome_text(call->outcome));
}

/* ---- the beginning ---- */

/* Return the last part of "outbound|PORT|SUBSET|HOST". */
static struct str host_of(struct str cluster)
{
    struct str part;

    while (str_cut(&cluster, '|', &part)) {
    }
    return cluster;
}

bool wasm_is_field_name(struct str name)
{
    for (size_t i = 0; i < name.n; i++) {
        if (name.p[i] >= 'A' && name.p[i] <= 'Z')
            return false;
    }
    return http_is_token(name);
}

/* Build a request head from headers and pseudo-headers. `host` replaces an empty authority. Returns
 * false if one is invalid. */
static bool read_head(struct wasm_fields list, struct str host, struct http_head *h)
{
    static const struct str own[] = {STR_INIT("content-length"), STR_INIT("transfer-encoding"),
                                     STR_INIT("connection"), STR_INIT("upgrade")};
    struct wasm_field f;

    while (wasm_next_field(&list, &f)) {
        bool is_own = false;

        for (size_t i = 0; i < COUNT(own); i++)
            is_own |= str_eq(f.name, own[i]);
        if (!http_is_value(f.value))
            return false;
        if (str_eq(f.name, STR(":method")) && http_is_token(f.value)) {
            h->method = arena_str(h->arena, f.value);
        } else if (str_eq(f.name, STR(":path"))) {
            h->path = arena_str(h->arena, f.value);
        } else if (str_eq(f.name, STR(":authority")) || str_eq(f.name, STR("host"))) {
            struct str copy = arena_str(h->arena, f.value.n > 0 ? f.value : host);

            if (http_check_authority((char *)(uintptr_t)copy.p, copy.n, &h->authority))
                return false;
        } else if (wasm_is_field_name(f.name) && !is_own) {
            http_add(h, f.name, f.value);
        }
    }
    for (size_t i = 0; i < h->path.n; i++) {
        if (!http_is_target_char(h->path.p[i]))
            return false;
    }
    return h->method.n > 0 && !http_is_connect(h) && str_starts(h->path, STR("/")) &&
           h->authority.n > 0;
}

static void fail(struct module_call *c)
{
    task_wake(&c->task, N_FAILED); /* the module gets the event in a later turn */
}

static void start(struct module_call *c, const struct cluster *cluster)
{
    struct worker *w = c->link->worker;
    struct call_options o = {.snap = w->snap,
                             .cluster = cluster,
                             .head = &c->head,
                             .timeout_ms = c->timeout_ms,
                             .body = &c->body,
                             .has_more = c->has_more,
                             .is_streamed = c->is_stream,
                             .answer_max = c->is_stream ? STREAM_BYTES : EXTENSION_CALL_BYTES,
                             .protocol = c->is_stream || cluster->http == CLUSTER_HTTP2
                                             ? UPSTREAM_HTTP2
                                             : UPSTREAM_HTTP1,
                             .host = http_host_name(c->head.authority),
                             .owner = &c->task,
                             .note = N_CALL};

    c->call = call_open(w, &o);
    bytes_done(&c->body);
    if (!c->call)
        fail(c);
}

static void run(struct task *t, unsigned notes)
{
    struct module_call *c = CONTAINER(t, struct module_call, task);
    const struct snapshot *s = c->link->worker->snap->root;
    const struct cluster *cluster;
    struct str key;

    if (notes & N_RULES && !c->call) {
        cluster = snapshot_cluster(s, c->cluster);
        key = cluster || notes & N_TIMER ? STR_NONE
                                         : directory_awaited_cluster(s->directory, c->cluster);
        if (key.n > 0) { /* the new snapshot does not have these rules yet */
            worker_park(c->link->worker, &c->park, &c->task, N_RULES, key);
            return;
        }
        timer_stop(&c->timer);
        if (cluster) {
            start(c, cluster);
            return;
        }
        extension_report_cluster(c->link->extension, c->cluster);
        notes |= N_FAILED;
    }
    if (c->is_stream && c->call)
        report_stream(c);
    else if (c->is_stream && notes & (N_FAILED | N_TIMER))
        fail_stream(c, GRPC_NO_SERVICE, "the cluster is unknown or empty, or the call is invalid");
    else if (notes & (N_FAILED | N_TIMER) || (c->call && c->call->done))
        end_call(c);
}

void wasm_call_begin(struct wasm_link *l, const struct wasm_frame *f)
{
    struct module_call *c = MEM_NEW(struct module_call);
    const struct snapshot *s = l->worker->snap->root;
    const struct str name = extension_cluster(l->extension, f->text);
    const struct cluster *cluster = snapshot_cluster(s, name);
    struct str key = cluster ? STR_NONE : directory_awaited_cluster(s->directory, name);

    c->link = l;
    c->id = f->number;
    c->is_stream = f->kind == WASM_STREAM;
    c->has_more = c->is_stream && f->value != WASM_LAST;
    c->timeout_ms = f->more > 0 ? f->more : c->is_stream ? STREAM_MS : WASM_CALL_MS;
    arena_init(&c->arena);
    c->cluster = arena_str(&c->arena, name);
    bytes_init(&c->body);
    bytes_append(&c->body, f->body);
    list_init(&c->park.link);
    task_init(&c->task, l->worker->loop, run);
    timer_init(&c->timer, &c->task, N_TIMER);
    list_push(&l->calls, &c->node);
    http_head_init(&c->head, &c->arena, true);
    c->head.scheme = STR("http");
    c->head.framing = c->is_stream    ? HTTP_BODY_CHUNKED
                      : f->body.n > 0 ? HTTP_BODY_LENGTH
                                      : HTTP_BODY_NONE;
    c->head.content_length = c->is_stream ? 0 : f->body.n;
    c->is_invalid = !read_head(f->fields, host_of(c->cluster), &c->head);
    if (c->is_invalid) {
        fail(c);
    } else if (cluster) {
        start(c, cluster);
    } else if (key.n > 0) {
        timer_in(&c->timer, LIMIT_PENDING_MS);
        worker_park(l->worker, &c->park, &c->task, N_RULES, key);
    } else {
        extension_report_cluster(l->extension, name);
        fail(c);
    }
}

/* ---- the rest of a stream's request ---- */

static void feed(struct module_call *c, struct str piece, bool is_last)
{
    bytes_append(&c->body, piece);
    c->has_more = !is_last;
    if (!c->call) {
        if (c->body.n > STREAM_BYTES)
            fail_stream(c, GRPC_NO_ROOM, outcome_text(OUTCOME_OVERFLOW));
        return;
    }
    if (!c->call->done && call_feed(c->call, &c->body, c->body.n) && is_last)
        call_finish(c->call);
    bytes_done(&c->body);
}

void wasm_call_continue(struct wasm_link *l, const struct wasm_frame *f)
{
    for (struct list_node *n = l->calls.next; n != &l->calls; n = n->next) {
        struct module_call *c = CONTAINER(n, struct module_call, node);

        if (c->id != f->number || !c->is_stream)
            continue;
        if (f->kind == WASM_STREAM_CANCEL)
            end(c);
        else if (c->has_more)
            feed(c, f->body, f->more == WASM_LAST);
        return;
    }
}
