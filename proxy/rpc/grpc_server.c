#include "proxy/rpc/grpc_server.h"

#include <assert.h>

#include "mesh/base/list.h"
#include "mesh/base/mem.h"
#include "mesh/os/log.h"
#include "proxy/rpc/serve.h"

#define PREFIX_BYTES 5u /* the compression flag and the length of a message */

enum { NOTE_WAKE = 1 << STREAM_NOTE_BITS };

enum status {
    STATUS_OK = 0,
    STATUS_INVALID_ARGUMENT = 3,
    STATUS_PERMISSION_DENIED = 7,
    STATUS_RESOURCE_EXHAUSTED = 8,
    STATUS_UNIMPLEMENTED = 12,
    STATUS_UNAVAILABLE = 14
};

struct call {
    struct grpc_call visible;
    struct grpc_server *server;
    struct list_node link;
    struct task task;
    struct stream *stream;
    struct buf frame; /* the incomplete request, which may be larger than the stream's window */
    bool is_open;     /* on_open has succeeded */
    bool has_request;
    struct reap reap;
};

struct grpc_server {
    struct loop *loop;
    struct grpc_server_options o;
    struct serve *serve;
    struct list_node calls;
    size_t buffered_bytes; /* in the frames of all calls */
};

static void call_reap(struct reap *r)
{
    mem_free(CONTAINER(r, struct call, reap));
}

static void drop_frame(struct call *c)
{
    c->server->buffered_bytes -= c->frame.n;
    buf_done(&c->frame);
}

static void call_close(struct call *c)
{
    if (c->is_open)
        c->server->o.on_close(&c->visible);
    drop_frame(c);
    task_forget(&c->task);
    stream_release(c->stream);
    list_remove(&c->link);
    loop_reap(c->server->loop, &c->reap, call_reap);
}

/* ---- responses ---- */

/* With `trailers` this is the whole response (Trailers-Only). */
static void send_head(struct call *c, const struct http_field *trailers, size_t count)
{
    struct http_head h;

    http_head_init(&h, &c->stream->arena, false);
    h.status = 200;
    h.framing = count ? HTTP_BODY_NONE : HTTP_BODY_CHUNKED;
    http_add(&h, STR("content-type"), STR("application/grpc"));
    for (size_t i = 0; i < count; i++)
        http_add(&h, trailers[i].name, trailers[i].value);
    stream_send_head(c->stream, &h, count > 0);
}

static void finish(struct call *c, enum status status, const char *message)
{
    char number[STR_UINT_MAX];
    struct http_field trailers[] = {{STR("grpc-status"), str_of_uint(status, number)},
                                    {STR("grpc-message"), STR_NONE}};
    size_t count = *message ? 2 : 1;
    struct buf text;

    buf_init(&text, (size_t)3 * ERR_TEXT_MAX);
    for (const char *p = message; *p; p++) {
        if (*p < ' ' || *p > '~' || *p == '%')
            buf_printf(&text, "%%%02X", (unsigned char)*p);
        else
            buf_addc(&text, *p);
    }
    trailers[1].value = buf_str(&text);
    if (c->is_open)
        stream_send_trailers(c->stream, trailers, count);
    else
        send_head(c, trailers, count);
    buf_done(&text);
    call_close(c);
}

static void fail(struct call *c, const struct err *err)
{
    enum status status = STATUS_UNAVAILABLE;

    if (err->code == ERR_LIMIT)
        status = STATUS_RESOURCE_EXHAUSTED;
    else if (err->code == ERR_INVALID)
        status = STATUS_INVALID_ARGUMENT;
    else if (err->code == ERR_DENIED)
        status = STATUS_PERMISSION_DENIED;
    else if (err->code == ERR_MISSING && !c->is_open)
        status = STATUS_UNIMPLEMENTED;
    log_debug("a gRPC call fails: %s", err->text);
    finish(c, status, err->text);
}

static struct call *call_of(const struct grpc_call *call)
{
    return CONTAINER((struct grpc_call *)(uintptr_t)call, struct call, visible);
}

bool grpc_call_has_room(const struct grpc_call *call)
{
    return stream_room(call_of(call)->stream) > 0;
}

void grpc_call_send(struct grpc_call *call, struct str message)
{
    uint32_t n = (uint32_t)message.n;
    const char prefix[PREFIX_BYTES] = {0, (char)(n >> 24), (char)(n >> 16), (char)(n >> 8),
                                       (char)n};
    struct bytes out;

    bytes_init(&out);
    bytes_append(&out, (struct str){prefix, sizeof(prefix)});
    bytes_append(&out, message);
    stream_send_data(call_of(call)->stream, &out, false);
}

void grpc_call_wake(struct grpc_call *call)
{
    task_wake(&call_of(call)->task, NOTE_WAKE);
}

/* ---- requests ---- */

static int call_open(struct call *c, struct err *err)
{
    const struct http_head *h = &c->stream->in_head;

    if (!str_eq(h->method, STR("POST")))
        return err_set(err, ERR_MISSING, "gRPC calls use POST");
    c->visible.path = h->path;
    c->visible.head = h;
    if (c->server->o.on_open(&c->visible, err))
        return -1;
    c->is_open = true;
    send_head(c, NULL, 0);
    return 0;
}

/* Move input into the frame. Returns true when the frame has `bytes`. */
static bool fill_frame(struct call *c, size_t bytes)
{
    struct bytes *in = &c->stream->in;

    while (c->frame.n < bytes && in->n > 0) {
        struct str part = str_sub(bytes_front(in), 0, bytes - c->frame.n);

        buf_add(&c->frame, part);
        c->server->buffered_bytes += part.n;
        bytes_drop(in, part.n);
    }
    return c->frame.n >= bytes;
}

static int read_messages(struct call *c, struct err *err)
{
    const struct grpc_server *s = c->server;

    while (fill_frame(c, PREFIX_BYTES)) {
        const uint8_t *p = (const uint8_t *)c->frame.p;
        size_t n = (size_t)p[1] << 24 | (size_t)p[2] << 16 | (size_t)p[3] << 8 | p[4];

        if (p[0] != 0 || n > s->o.message_bytes_max)
            return err_set(err, ERR_INVALID, "a message is compressed or too long");
        if (c->has_request && s->o.takes_one_request)
            return err_set(err, ERR_INVALID, "this method takes only one request");
        if (!fill_frame(c, PREFIX_BYTES + n)) {
            if (s->buffered_bytes > s->o.buffered_bytes_max)
                return err_set(err, ERR_LIMIT, "too many incomplete requests");
            break;
        }
        if (s->o.on_message(&c->visible, str_sub(buf_str(&c->frame), PREFIX_BYTES, n), err))
            return -1;
        drop_frame(c);
        c->has_request = true;
    }
    stream_consumed(c->stream);
    if (c->stream->in_ended && s->o.takes_one_request && !c->has_request)
        return err_set(err, ERR_INVALID, "the request is missing or incomplete");
    return 0;
}

static void write_responses(struct call *c)
{
    struct err err;
    enum grpc_step step = c->server->o.on_writable(&c->visible, &err);

    if (step == GRPC_FAILED)
        fail(c, &err);
    else if (step == GRPC_DONE && c->stream->in_ended)
        finish(c, STATUS_OK, "");
}

static void call_run(struct task *t, unsigned notes)
{
    struct call *c = CONTAINER(t, struct call, task);
    struct err err;

    if ((notes & STREAM_NOTE_RESET) || c->stream->reset != STREAM_RESET_NONE)
        call_close(c);
    else if (!c->stream->in_has_head)
        return;
    else if ((!c->is_open && call_open(c, &err)) || read_messages(c, &err))
        fail(c, &err);
    else if (c->stream->in_ended && !c->server->o.takes_one_request)
        finish(c, STATUS_OK, "");
    else
        write_responses(c);
}

static void on_stream(const struct serve_request *who, struct stream *stream)
{
    struct grpc_server *s = who->owner;
    struct call *c = MEM_NEW(struct call);

    c->visible = (struct grpc_call){
        .uid = who->uid, .peer = who->peer, .local = who->local, .owner = s->o.owner};
    c->server = s;
    c->stream = stream;
    list_push(&s->calls, &c->link);
    buf_init(&c->frame, SIZE_MAX / 2); /* read_messages bounds it */
    task_init(&c->task, s->loop, call_run);
    stream_own(stream, &c->task, 0);
}

/* ---- the server ---- */

struct grpc_server *grpc_server_new(struct loop *l, int listen_fd,
                                    const struct grpc_server_options *o)
{
    struct grpc_server *s = MEM_NEW(struct grpc_server);
    const struct serve_options http = {.on_stream = on_stream,
                                       .owner = s,
                                       .connections_max = o->connections_max,
                                       .connections_per_user = o->connections_per_user};
    struct err err;

    s->loop = l;
    s->o = *o;
    list_init(&s->calls);
    s->serve = serve_new(l, listen_fd, &http, &err);
    assert(s->serve); /* it fails only without a handler */
    return s;
}

void grpc_server_adopt(struct grpc_server *s, struct io *io)
{
    serve_adopt(s->serve, io);
}

void grpc_server_free(struct grpc_server *s)
{
    if (!s)
        return;
    while (!list_is_empty(&s->calls))
        call_close(CONTAINER(s->calls.next, struct call, link));
    serve_free(s->serve);
    mem_free(s);
}
