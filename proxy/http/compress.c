#include "proxy/http/compress.h"

#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "proxy/http/grpc.h"
#include "proxy/wire/encoder.h"

enum { NOTE_CONSUMED = 1 << STREAM_NOTE_BITS };

#define DEFAULT_TYPES                                                                              \
    "text/*,application/json,application/javascript,application/xml,application/wasm,"             \
    "application/xhtml+xml,application/rss+xml,application/atom+xml,application/ld+json,"          \
    "application/manifest+json,application/problem+json,image/svg+xml,font/ttf,font/otf"

/* Their readers act on each piece, and many of them do not decompress in pieces. */
#define STREAM_TYPES "text/event-stream,application/x-ndjson,multipart/x-mixed-replace"

struct compression {
    struct stream s; /* first, because stream_free() frees it */
    struct codec codec;
    struct task task;
    struct stream *real;
    struct str types;           /* in the stream's arena */
    enum content_coding coding; /* the client's choice */
    struct encoder *encoder;    /* NULL: the body passes as it is */
};

static _Thread_local unsigned encoder_count;

static struct compression *compression_of(const struct stream *s)
{
    return CONTAINER((struct stream *)(uintptr_t)s, struct compression, s);
}

/* ---- the request, which passes unchanged ---- */

static void pass_request(struct compression *c)
{
    struct stream *real = c->real, *s = &c->s;

    s->in_body_bytes = real->in_body_bytes;
    if (real->in.n > 0 && s->in.n == 0) {
        bytes_move(&s->in, &real->in, real->in.n);
        stream_consumed(real);
        stream_note(s, STREAM_NOTE_DATA);
    }
    if (real->in_ended && real->in.n == 0 && !s->in_ended) {
        s->in_ended = true;
        s->in_ended_ms = real->in_ended_ms;
        s->in_trailers = real->in_trailers;
        s->in_trailer_count = real->in_trailer_count;
        stream_note(s, STREAM_NOTE_END);
    }
}

/* Show the owner what has become of the client's stream. */
static void mirror_state(struct compression *c)
{
    c->s.out_head_sent = c->real->out_head_sent;
    c->s.out_ended = c->real->out_ended;
    c->s.out_body_bytes = c->real->out_body_bytes;
    if (c->real->reset != STREAM_RESET_NONE && c->s.reset == STREAM_RESET_NONE) {
        c->s.reset = c->real->reset;
        stream_note(&c->s, STREAM_NOTE_RESET);
    }
}

static void run(struct task *t, unsigned notes)
{
    struct compression *c = CONTAINER(t, struct compression, task);

    pass_request(c);
    mirror_state(c);
    if (notes & STREAM_NOTE_ROOM)
        stream_note(&c->s, STREAM_NOTE_ROOM);
}

/* ---- the response ---- */

static bool has_word(const struct http_head *h, struct str name, struct str word)
{
    for (size_t i = 0; i < h->count; i++) {
        struct str rest = h->fields[i].value, item;

        while (str_eq(h->fields[i].name, name) && str_next(&rest, ',', &item)) {
            if (str_eq_nocase(str_trim(item), word))
                return true;
        }
    }
    return false;
}

static bool has_type(struct str list, struct str type)
{
    struct str item;

    while (str_next(&list, ',', &item)) {
        item = str_trim(item);
        if (str_ends(item, STR("*")) ? str_starts_nocase(type, str_sub(item, 0, item.n - 1))
                                     : str_eq_nocase(type, item))
            return true;
    }
    return false;
}

/* A 304 stands for a 200 whose length, and often whose type, it does not state. */
static bool is_compressible(const struct compression *c, const struct http_head *h)
{
    struct str value, type;

    if (h->status < 200 || h->status == 204 || h->status == 206 ||
        (h->status != 304 && h->framing == HTTP_BODY_LENGTH &&
         h->content_length < LIMIT_COMPRESS_MIN_BYTES) ||
        http_count(h, STR("content-encoding")) > 0 || http_count(h, STR("content-range")) > 0 ||
        has_word(h, STR("cache-control"), STR("no-transform")) ||
        has_word(h, STR("x-accel-buffering"), STR("no")))
        return false;
    if (!http_get(h, STR("content-type"), &value))
        return h->status == 304;
    type = str_trim(str_cut(&value, ';', &type) ? type : value);
    return has_type(c->types, type) && !has_type(STR(STREAM_TYPES), type) &&
           !str_starts_nocase(type, STR("application/grpc"));
}

static void weaken_etag(struct http_head *h)
{
    struct str tag;

    if (http_get(h, STR("etag"), &tag) && !str_starts(tag, STR("W/")))
        http_set(h, STR("etag"), arena_printf(h->arena, "W/%.*s", STR_ARG(tag)));
}

/* A client that asks with the strong tag has a response that was not compressed. */
static bool has_original(const struct compression *c, const struct http_head *h)
{
    struct str tag;

    return c->coding == CODING_NONE ||
           (http_get(h, STR("etag"), &tag) && has_word(&c->s.in_head, STR("if-none-match"), tag));
}

/* What describes the bytes of the original no longer holds. Source: RFC 9110, section 8.8.1. */
static void describe_encoded(struct http_head *h, enum content_coding coding)
{
    static const struct str void_fields[] = {STR_INIT("accept-ranges"), STR_INIT("content-md5"),
                                             STR_INIT("content-digest"), STR_INIT("repr-digest"),
                                             STR_INIT("digest")};

    for (size_t i = 0; i < COUNT(void_fields); i++)
        http_remove(h, void_fields[i]);
    weaken_etag(h);
    http_add(h, STR("content-encoding"), content_coding_name(coding));
    h->framing = HTTP_BODY_CHUNKED;
}

static void op_send_head(struct stream *s, const struct http_head *head, bool end)
{
    struct compression *c = compression_of(s);
    struct http_head h;

    if (!s->out_head_sent && is_compressible(c, head)) {
        http_head_share(&h, head, &s->arena);
        if (!has_word(&h, STR("vary"), STR("accept-encoding")) &&
            !has_word(&h, STR("vary"), STR("*")))
            http_add(&h, STR("vary"), STR("accept-encoding"));
        if (h.status == 304) { /* RFC 9110, section 15.4.5 */
            if (!has_original(c, &h))
                weaken_etag(&h);
        } else if (!end && c->coding != CODING_NONE && !c->encoder &&
                   encoder_count < LIMIT_ENCODERS) {
            c->encoder = encoder_new(c->coding);
            encoder_count += c->encoder != NULL;
        }
        if (c->encoder)
            describe_encoded(&h, c->coding);
        head = &h;
    }
    stream_send_head(c->real, head, end);
    mirror_state(c);
}

static void drop_encoder(struct compression *c)
{
    encoder_count -= c->encoder != NULL;
    encoder_free(c->encoder);
    c->encoder = NULL;
}

static void send_encoded(struct compression *c, struct bytes *from, bool is_last, bool end)
{
    struct bytes out;

    bytes_init(&out);
    if (encoder_write(c->encoder, from, is_last, &out))
        stream_send_data(c->real, &out, end);
    else
        stream_reset(c->real);
    bytes_done(&out);
    if (is_last)
        drop_encoder(c);
}

static void op_send_data(struct stream *s, struct bytes *from, bool end)
{
    struct compression *c = compression_of(s);

    if (c->encoder)
        send_encoded(c, from, end, end);
    else
        stream_send_data(c->real, from, end);
    mirror_state(c);
}

static void op_send_trailers(struct stream *s, const struct http_field *fields, size_t count)
{
    struct compression *c = compression_of(s);
    struct bytes none;

    bytes_init(&none);
    if (c->encoder)
        send_encoded(c, &none, true, false);
    stream_send_trailers(c->real, fields, count);
    mirror_state(c);
}

static size_t op_room(const struct stream *s)
{
    return stream_room(compression_of(s)->real);
}

static void op_consumed(struct stream *s)
{
    task_wake(&compression_of(s)->task, NOTE_CONSUMED);
}

static void op_reset(struct stream *s)
{
    struct compression *c = compression_of(s);

    stream_reset(c->real);
    mirror_state(c);
}

static void op_release(struct stream *s)
{
    struct compression *c = compression_of(s);

    drop_encoder(c);
    stream_release(c->real);
    task_forget(&c->task);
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

struct stream *compress_wrap(struct stream *s, const struct site *site)
{
    const struct http_head *h = &s->in_head;
    struct compression *c;
    struct str accepted;

    if (!site || site->codings.n == 0 || h->upgrade.n > 0 || http_is_connect(h) || grpc_is(h))
        return s;
    c = MEM_NEW(struct compression);
    stream_init(&c->s, &c->codec);
    c->codec = (struct codec){.ops = &ops, .loop = s->codec->loop, .is_server = true};
    c->real = s;
    c->types = site->types.n ? arena_str(&c->s.arena, site->types) : STR(DEFAULT_TYPES);
    accepted = http_list(h, STR("accept-encoding"), false, &c->s.arena);
    c->coding = str_eq(h->method, STR("HEAD")) ? CODING_NONE
                                               : content_coding_choose(site->codings, accepted);
    task_init(&c->task, s->codec->loop, run);
    http_head_share(&c->s.in_head, h, &c->s.arena);
    c->s.started_ms = s->started_ms;
    c->s.in_has_head = true;
    stream_note(&c->s, STREAM_NOTE_HEAD);
    stream_own(s, &c->task, 0);
    pass_request(c);
    return &c->s;
}
