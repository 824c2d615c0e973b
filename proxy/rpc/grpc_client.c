#include "proxy/rpc/grpc_client.h"

#include <stdlib.h>
#include <string.h>

#include "mesh/base/mem.h"
#include "mesh/base/text.h"
#include "mesh/os/dial.h"
#include "mesh/os/resolver.h"
#include "proxy/rpc/fetch.h"
#include "proxy/wire/grpc_status.h"
#include "proxy/wire/http2.h"
#include "proxy/wire/tls.h"

#define PREFIX_BYTES 5u /* of a message: the flag for compression, and the length */

struct grpc_channel {
    struct task task;
    struct arena arena;
    struct grpc_channel_options options;
    struct fetch_request to; /* the URL in parts */
    grpc_channel_fn *fn;
    void *arg;
    struct resolver *resolver;
    struct dial *dial;
    struct io io; /* during the handshake */
    struct codec *codec;
    bool has_replied, is_over;
    struct list_node calls;
    struct reap reap;
};

struct grpc_client_call {
    struct task task;
    struct list_node link;
    struct grpc_channel *channel;
    struct stream *stream;
    struct bytes unsent;
    struct buf reply; /* with its prefix */
    grpc_reply_fn *fn;
    void *arg;
    struct reap reap;
};

static void fail(struct grpc_channel *c, const struct err *err)
{
    if (c->is_over)
        return;
    c->is_over = true;
    c->fn(c->arg, err);
}

/* With TLS 1.3 a server refuses the client's certificate after the handshake, and the reset of the
 * connection may overtake its alert. */
static void fail_with_io(struct grpc_channel *c, const struct io *io)
{
    struct str why = io->failed ? io_failure(io) : STR("the server has closed it");
    struct err err;

    if (!c->codec)
        (void)err_set(&err, ERR_DENIED, "%.*s", STR_ARG(why));
    else if (c->codec->failure)
        (void)err_set(&err, ERR_IO, "no valid HTTP/2: %s", c->codec->failure);
    else if (c->to.tls && !c->has_replied)
        (void)err_set(&err, ERR_DENIED, "the connection ended right after the handshake");
    else
        (void)err_set(&err, ERR_IO, "the connection has ended: %.*s", STR_ARG(why));
    fail(c, &err);
}

/* ---- calls ---- */

static void reap_call(struct reap *r)
{
    mem_free(CONTAINER(r, struct grpc_client_call, reap));
}

void grpc_call_cancel(struct grpc_client_call *call)
{
    stream_release(call->stream);
    bytes_done(&call->unsent);
    buf_done(&call->reply);
    list_remove(&call->link);
    task_forget(&call->task);
    loop_reap(call->task.loop, &call->reap, reap_call);
}

static void end_call(struct grpc_client_call *call, int status, struct str text)
{
    call->fn(call->arg, status, text);
    grpc_call_cancel(call);
}

static void send_request(struct grpc_client_call *call)
{
    size_t room;

    while (call->unsent.n > 0 && (room = stream_room(call->stream)) > 0) {
        struct bytes some;

        bytes_init(&some);
        bytes_move(&some, &call->unsent, room);
        stream_send_data(call->stream, &some, call->unsent.n == 0);
        bytes_done(&some);
    }
}

/* How long `reply` is when it is complete, as far as its beginning tells. */
static size_t whole_bytes(const struct buf *reply)
{
    size_t n = 0;

    for (size_t i = 1; reply->n >= PREFIX_BYTES && i < PREFIX_BYTES; i++)
        n = n << 8 | (uint8_t)reply->p[i];
    return PREFIX_BYTES + n;
}

/* Returns false if the call has ended. */
static bool receive(struct grpc_client_call *call)
{
    struct bytes *in = &call->stream->in;
    struct buf *reply = &call->reply;

    while (in->n > 0) {
        struct str part = str_sub(bytes_front(in), 0, whole_bytes(reply) - reply->n);

        buf_add(reply, part);
        bytes_drop(in, part.n);
        if (reply->p[0] != 0) {
            end_call(call, GRPC_INTERNAL, STR("the reply is compressed, or it is not gRPC"));
            return false;
        }
        if (whole_bytes(reply) > reply->max) {
            end_call(call, GRPC_OUT_OF_RANGE, STR("the reply is too large"));
            return false;
        }
        if (reply->n == whole_bytes(reply)) {
            call->fn(call->arg, GRPC_MESSAGE, str_sub(buf_str(reply), PREFIX_BYTES, reply->n));
            buf_done(reply);
        }
    }
    stream_consumed(call->stream);
    return true;
}

/* A reply without a message has its trailers in the head. */
static struct str trailer(const struct stream *s, struct str name)
{
    struct str value;

    for (size_t i = 0; i < s->in_trailer_count; i++) {
        if (str_eq(s->in_trailers[i].name, name))
            return s->in_trailers[i].value;
    }
    return http_get(&s->in_head, name, &value) ? value : STR_NONE;
}

static void end_with_trailers(struct grpc_client_call *call)
{
    struct str message = trailer(call->stream, STR("grpc-message"));
    uint64_t status;
    struct buf text;

    buf_init(&text, ERR_TEXT_MAX);
    if (call->reply.n == 0 &&
        str_uint(trailer(call->stream, STR("grpc-status")), 0, GRPC_STATUS_LAST, &status)) {
        percent_decode(message, &text);
    } else {
        status = GRPC_UNKNOWN;
        buf_printf(&text, "the reply is not gRPC (HTTP status %u)", call->stream->in_head.status);
    }
    end_call(call, (int)status, buf_str(&text));
    buf_done(&text);
}

static void run_call(struct task *t, unsigned notes)
{
    struct grpc_client_call *call = CONTAINER(t, struct grpc_client_call, task);
    struct stream *s = call->stream;

    (void)notes; /* the stream has the facts */
    call->channel->has_replied |= s->in_has_head;
    if (s->in_has_head && s->in.n > 0 && !receive(call))
        return;
    if (!s->in_ended && s->reset != STREAM_RESET_NONE && call->channel->codec->ended)
        fail_with_io(call->channel, &call->channel->codec->io); /* it has the better reason */
    if (s->in_ended)
        end_with_trailers(call);
    else if (s->reset != STREAM_RESET_NONE)
        end_call(call, GRPC_UNAVAILABLE, STR("the connection broke before the reply"));
    else
        send_request(call);
}

static void send_head(struct grpc_client_call *call, const char *method)
{
    const struct grpc_channel *c = call->channel;
    struct http_head h;
    struct arena a;

    arena_init(&a);
    http_head_init(&h, &a, true);
    h.method = STR("POST");
    h.path = str_from(method);
    h.authority = c->to.host;
    h.framing = HTTP_BODY_LENGTH;
    h.content_length = call->unsent.n;
    http_add(&h, STR("content-type"), STR("application/grpc"));
    http_add(&h, STR("te"), STR("trailers"));
    http_add(&h, STR("user-agent"), STR("weft/" WEFT_VERSION));
    for (size_t i = 0; i < c->options.metadata_count; i++)
        http_add(&h, c->options.metadata[i].name, c->options.metadata[i].value);
    stream_send_head(call->stream, &h, false);
    arena_done(&a);
}

struct grpc_client_call *grpc_call_start(struct grpc_channel *c, const char *method,
                                         struct str request, grpc_reply_fn *fn, void *arg)
{
    struct grpc_client_call *call = MEM_NEW(struct grpc_client_call);
    char prefix[PREFIX_BYTES] = {0};

    task_init(&call->task, c->task.loop, run_call);
    call->stream = c->codec && !c->is_over ? codec_open(c->codec, &call->task, 0) : NULL;
    if (!call->stream) {
        mem_free(call);
        return NULL;
    }
    call->channel = c;
    call->fn = fn;
    call->arg = arg;
    list_push(&c->calls, &call->link);
    buf_init(&call->reply, PREFIX_BYTES + c->options.message_max);
    for (size_t i = 1; i < PREFIX_BYTES; i++)
        prefix[i] = (char)(request.n >> (8 * (PREFIX_BYTES - 1 - i)));
    bytes_init(&call->unsent);
    bytes_append(&call->unsent, (struct str){prefix, PREFIX_BYTES});
    bytes_append(&call->unsent, request);
    send_head(call, method);
    send_request(call);
    return call;
}

/* ---- the channel ---- */

static void on_stream(void *owner, struct stream *s)
{
    (void)owner; /* a client gets none */
    (void)s;
}

static void on_idle(void *owner)
{
    (void)owner; /* no call waits for room */
}

static void on_end(void *owner)
{
    struct grpc_channel *c = owner;

    fail_with_io(c, &c->codec->io);
}

static void speak(struct grpc_channel *c)
{
    static const struct codec_owner_ops ops = {
        .on_stream = on_stream, .on_idle = on_idle, .on_end = on_end};

    c->codec = http2_codec(http2_client_new(c->task.loop, &c->io, 0, &ops, c));
    c->fn(c->arg, NULL);
}

static void run_channel(struct task *t, unsigned notes)
{
    struct grpc_channel *c = CONTAINER(t, struct grpc_channel, task);
    enum io_step step;

    (void)notes; /* all are of the handshake */
    if (c->codec || c->is_over)
        return;
    step = io_handshake(&c->io);
    if (step == IO_OK)
        speak(c);
    else if (step != IO_AGAIN)
        fail_with_io(c, &c->io);
}

static void dialled(void *arg, int fd, const struct addr *to, const struct err *err)
{
    struct grpc_channel *c = arg;
    struct err no_tls;
    struct tls *tls;

    (void)to; /* the error names it */
    c->dial = NULL;
    if (err) {
        fail(c, err);
        return;
    }
    io_init(&c->io, &c->task, 0, fd);
    if (!c->to.tls) {
        speak(c);
        return;
    }
    tls = tls_new(c->to.tls, c->to.sni, STR(""), &no_tls);
    if (!tls) {
        fail(c, &no_tls);
        return;
    }
    if (c->to.expect_uris.n > 0)
        tls_expect(tls, c->to.expect_uris);
    io_start_tls(&c->io, tls, NULL);
    task_wake(&c->task, IO_NOTE_READ);
}

static int by_address(const void *a, const void *b)
{
    const struct addr *x = a, *y = b;

    return x->family != y->family ? x->family - y->family : memcmp(x->ip, y->ip, sizeof(x->ip));
}

/* Nameservers give the same addresses in another order each time. */
static void looked_up(void *arg, const struct resolver_answer *answer, const struct err *err)
{
    struct addr sorted[RESOLVER_ADDRS_MAX], order[RESOLVER_ADDRS_MAX];
    struct grpc_channel *c = arg;

    if (err) {
        fail(c, err);
        return;
    }
    memcpy(sorted, answer->addrs, answer->count * sizeof(*sorted));
    qsort(sorted, answer->count, sizeof(*sorted), by_address);
    for (size_t i = 0; i < answer->count; i++)
        order[i] = sorted[(c->options.turn + i) % answer->count];
    c->dial = dial_start(c->task.loop, order, answer->count, 0, dialled, c);
}

static void reap_channel(struct reap *r)
{
    struct grpc_channel *c = CONTAINER(r, struct grpc_channel, reap);

    arena_done(&c->arena);
    mem_free(c);
}

struct grpc_channel *grpc_channel_open(struct loop *l, const struct grpc_channel_options *o,
                                       grpc_channel_fn *fn, void *arg, struct err *err)
{
    struct grpc_channel *c = MEM_NEW(struct grpc_channel);

    arena_init(&c->arena);
    c->to.tls = o->tls;
    if (fetch_url(&c->to, o->url, &c->arena, err)) {
        reap_channel(&c->reap);
        return NULL;
    }
    if (c->to.tls)
        c->to.tls = tls_context_ref(c->to.tls);
    c->options = *o;
    c->fn = fn;
    c->arg = arg;
    list_init(&c->calls);
    task_init(&c->task, l, run_channel);
    c->resolver = resolver_new(l, NULL, 0);
    (void)resolver_find(c->resolver, c->to.server.name, looked_up, c); /* ends with the resolver */
    return c;
}

void grpc_channel_close(struct grpc_channel *c)
{
    if (!c)
        return;
    c->is_over = true;
    while (!list_is_empty(&c->calls))
        grpc_call_cancel(CONTAINER(c->calls.next, struct grpc_client_call, link));
    resolver_free(c->resolver);
    if (c->dial)
        dial_cancel(c->dial);
    if (c->codec)
        codec_close(c->codec);
    io_close(&c->io);
    if (c->to.tls)
        tls_context_unref(c->to.tls);
    task_forget(&c->task);
    loop_reap(c->task.loop, &c->reap, reap_channel);
}

const struct tls *grpc_channel_tls(const struct grpc_channel *c)
{
    return c->codec ? c->codec->io.tls : NULL;
}
