/* What nghttp2 tells of the peer: heads, bodies, ends. Callbacks fill streams and note; a stream that breaks a rule of ours
 * is answered or reset, and what does not deserve that ends the connection. */
#include "proxy/wire/http2_parts.h"

#include <string.h>

#include "mesh/base/limits.h"

#define SHARE_BYTES      2048u /* smaller pieces of a body are copied: each would hold a whole slice */
#define FIELD_EXTRA      32u   /* RFC 7541 4.1 */
#define RESET_COST       1

static bool is_request_head(const struct http2 *c, const nghttp2_frame *f)
{
    return c->codec.is_server && f->hd.type == NGHTTP2_HEADERS &&
           f->headers.cat == NGHTTP2_HCAT_REQUEST;
}

static struct str text_of(const uint8_t *p, size_t n)
{
    return (struct str){(const char *)p, n};
}

/* Record a malformed frame or message. False: there were too many, and the connection ends. */
static bool note_malformed(struct http2 *c, struct http2_stream *h, const char *why)
{
    if (h)
        h->we_reset = true;
    if (!c->codec.failure || h)
        c->codec.failure = why;
    c->codec.failure_status = 400;
    return !c->codec.is_server || http2_charge(c, &c->resets, RESET_COST);
}

static void reset_malformed(struct http2 *c, struct http2_stream *h, const char *why)
{
    (void)nghttp2_submit_rst_stream(c->session, NGHTTP2_FLAG_NONE, h->id, NGHTTP2_PROTOCOL_ERROR);
    (void)note_malformed(c, h, why); /* the end of the connection shows in `cut` */
}

/* ---- heads ---- */

static void begin_head(struct http2_stream *h)
{
    http_head_init(&h->head, &h->s.arena, h->c->codec.is_server);
    h->head.version = 20;
    h->head_bytes = h->field_count = h->fields_seen = 0;
    h->has_cookie = false;
    h->protocol = STR_NONE;
    h->in_trailers = h->s.in_has_head;
    if (h->in_trailers)
        h->s.in_trailer_count = 0;
}

static int on_begin_headers(nghttp2_session *session, const nghttp2_frame *f, void *arg)
{
    struct http2 *c = arg;
    struct http2_stream *h;

    if (f->hd.type != NGHTTP2_HEADERS)
        return 0;
    h = http2_find(c, f->hd.stream_id);
    if (!h && is_request_head(c, f)) {
        h = http2_stream_new(c, f->hd.stream_id);
        if (c->drain_due_ms > 0)
            codec_drain(&c->codec);
        h->released = true; /* nobody has it before its head is whole */
        (void)nghttp2_session_set_stream_user_data(session, h->id, h); /* it was opened just now */
    }
    if (h)
        begin_head(h);
    return 0;
}

static void take_length(struct http2_stream *h, struct str value)
{
    if (!str_uint(value, 0, INT64_MAX, &h->head.content_length))
        http2_is_bad(h, 400, "malformed Content-Length");
    else
        h->head.framing = HTTP_BODY_LENGTH;
}

static void take_pseudo(struct http2_stream *h, struct str name, struct str value)
{
    struct str kept = arena_str(&h->s.arena, value);
    uint64_t status;

    if (str_eq(name, STR(":method")))
        h->head.method = kept;
    else if (str_eq(name, STR(":path")))
        h->head.path = kept;
    else if (str_eq(name, STR(":authority")) && !h->c->is_local)
        h->head.authority = kept;
    else if (str_eq(name, STR(":protocol")))
        h->protocol = kept;
    else if (str_eq(name, STR(":status")) && str_uint(value, 100, 999, &status))
        h->head.status = (unsigned)status;
    else if (str_eq(name, STR(":status")))
        http2_is_bad(h, 400, "malformed status");
}

static void take_field(struct http2_stream *h, struct str name, struct str value)
{
    bool request = h->head.is_request;

    if (name.n > 0 && name.p[0] == ':') {
        take_pseudo(h, name, value);
        return;
    }
    if (str_eq(name, STR("content-length"))) {
        take_length(h, value);
    } else if (request && str_eq(name, STR("expect")) && str_eq_nocase(value, STR("100-continue"))) {
        h->head.expect_continue = true;
    } else if (!str_eq(name, STR("http2-settings"))) {
        http_add(&h->head, name, value);
        return;
    }
    if (request)
        http_add_hop(&h->head, arena_str(&h->s.arena, name), arena_str(&h->s.arena, value));
}

static void take_trailer(struct http2_stream *h, struct str name, struct str value)
{
    struct stream *s = &h->s;

    /* The trailers of a gRPC response are the application's metadata, under any name. */
    if (!http_may_be_trailer(name) && (s->in_head.is_request || !grpc_is(&s->in_head)))
        return;
    http_add(&h->head, name, value);
    s->in_trailers = h->head.fields;
    s->in_trailer_count = h->head.count;
}

/* Against LIMIT_HEADERS: as HTTP/1.1 would have it, without the pseudo fields, and with one Cookie for all of its pieces. */
static bool is_counted(struct http2_stream *h, struct str name)
{
    bool is_cookie = !h->in_trailers && str_eq(name, STR("cookie")), again = is_cookie && h->has_cookie;

    h->has_cookie = h->has_cookie || is_cookie;
    return !again && !(name.n > 0 && name.p[0] == ':');
}

/* Remove the blanks around a value. Those of gRPC's status text are kept, since it has an escape for them. */
static struct str trim_value(struct http2_stream *h, struct str name, struct str value)
{
    const struct str trimmed = str_trim(value);

    if (trimmed.n == value.n || !str_eq(name, STR("grpc-message")))
        return trimmed;
    if (value.p[0] == ' ')
        value = arena_printf(&h->s.arena, "%%20%.*s", STR_ARG(str_sub(value, 1, value.n)));
    if (value.p[value.n - 1] == ' ')
        value = arena_printf(&h->s.arena, "%.*s%%20", STR_ARG(str_sub(value, 0, value.n - 1)));
    return str_trim(value);
}

static int on_header(nghttp2_session *session, const nghttp2_frame *f, const uint8_t *name,
                     size_t name_bytes, const uint8_t *value, size_t value_bytes, uint8_t flags,
                     void *arg)
{
    struct http2 *c = arg;
    struct http2_stream *h = http2_find(c, f->hd.stream_id);
    struct str n = text_of(name, name_bytes), v = text_of(value, value_bytes);

    (void)session; /* it is the connection's */
    (void)flags;   /* whether it may be indexed is decided anew */
    if (!h)
        return 0;
    if (++h->fields_seen > LIMIT_H2_FIELDS_SEEN) {
        (void)http2_fail(c, NGHTTP2_ENHANCE_YOUR_CALM, "too many fields");
        return NGHTTP2_ERR_CALLBACK_FAILURE;
    }
    if (c->codec.is_server && !http2_check_field(h, n, v)) {
        reset_malformed(c, h, "malformed field");
        return c->cut ? NGHTTP2_ERR_CALLBACK_FAILURE : NGHTTP2_ERR_TEMPORAL_CALLBACK_FAILURE;
    }
    h->head_bytes += n.n + v.n + FIELD_EXTRA;
    h->field_count += is_counted(h, n);
    if (h->field_count > LIMIT_HEADERS + (h->in_trailers ? 0 : c->codec.extra_fields) ||
        h->head_bytes > LIMIT_HEAD_BYTES)
        http2_is_bad(h, 431, "head is too long");
    if (h->bad.n > 0)
        return 0;
    v = trim_value(h, n, v);
    if (h->in_trailers)
        take_trailer(h, n, v);
    else
        take_field(h, n, v);
    return 0;
}

/* ---- a response's head is whole ---- */

static void break_off(struct http2 *c, struct http2_stream *h, const char *why)
{
    c->codec.failure = why;
    (void)nghttp2_submit_rst_stream(c->session, NGHTTP2_FLAG_NONE, h->id, NGHTTP2_PROTOCOL_ERROR);
    http2_detach(h, STREAM_RESET_PROTOCOL);
}

#define WRONG_LENGTH "the body has another length than its head says"

/* RFC 9113 8.1.1. */
static bool is_length_kept(const struct http2_stream *h)
{
    const struct http_head *head = &h->s.in_head;

    return head->framing != HTTP_BODY_LENGTH || h->received == head->content_length ||
           (!head->is_request && (h->is_head || head->status == 304));
}

static void end_in(struct http2 *c, struct http2_stream *h)
{
    if (is_length_kept(h))
        http2_end_in(h);
    else if (c->codec.is_server)
        reset_malformed(c, h, WRONG_LENGTH);
    else
        break_off(c, h, WRONG_LENGTH);
}

/* The answer to an extended CONNECT; all but a 2xx says that it stays HTTP. */
static void settle_tunnel_answer(struct http2_stream *h)
{
    struct http_head *head = &h->head;

    if (head->status >= 200 && head->status < 300) {
        if (h->asked.n > 0)
            head->status = 101;
        head->upgrade = h->asked;
        head->framing = HTTP_BODY_TUNNEL;
        if (h->accept.n > 0)
            http_set(head, STR("sec-websocket-accept"), h->accept);
        stream_note(&h->s, STREAM_NOTE_ROOM);
        return;
    }
    h->is_tunnel = false;
    h->out_end = true;
    h->s.out_ended = true;
    (void)nghttp2_session_resume_data(h->c->session, h->id); /* the end is still to be written */
}

static void response_done(struct http2 *c, struct http2_stream *h, bool ended)
{
    struct http_head *head = &h->head;

    if (h->bad.n > 0) {
        break_off(c, h, "the response head is too long or malformed");
        return;
    }
    if (head->status < 200) {
        if (++h->informational > LIMIT_INFORMATIONAL) {
            break_off(c, h, "too many informational answers");
            return;
        }
        stream_add_informational(&h->s, head);
        return;
    }
    if (head->framing != HTTP_BODY_LENGTH)
        head->framing = ended ? HTTP_BODY_NONE : HTTP_BODY_CHUNKED;
    if (h->is_tunnel)
        settle_tunnel_answer(h);
    h->s.in_head = *head;
    h->s.in_has_head = true;
    stream_note(&h->s, STREAM_NOTE_HEAD);
    if (ended)
        end_in(c, h);
}

static void trailers_done(struct http2 *c, struct http2_stream *h, bool ended)
{
    if (ended && h->bad.n == 0)
        end_in(c, h);
    else if (c->codec.is_server)
        reset_malformed(c, h, ended ? "malformed trailers" : "trailers without an end");
    else
        break_off(c, h, "malformed trailers");
}

static void head_done(struct http2 *c, struct http2_stream *h, const nghttp2_frame *f)
{
    bool ended = (f->hd.flags & NGHTTP2_FLAG_END_STREAM) != 0;

    http2_reward(&c->frames, 1);
    if (h->in_trailers)
        trailers_done(c, h, ended);
    else if (!c->codec.is_server)
        response_done(c, h, ended);
    else if (!http2_has_pseudo_fields(h))
        reset_malformed(c, h, "wrong pseudo fields");
    else if (ended && h->head.framing == HTTP_BODY_LENGTH && h->head.content_length > 0)
        reset_malformed(c, h, WRONG_LENGTH);
    else
        http2_request_done(c, h, ended);
}

/* ---- what follows ---- */

/* False: the connection ends. */
static bool data_done(struct http2 *c, struct http2_stream *h, const nghttp2_frame *f)
{
    bool ended = (f->hd.flags & NGHTTP2_FLAG_END_STREAM) != 0;

    if (f->hd.length > f->data.padlen)
        http2_reward(&c->frames, 1);
    else if (f->hd.length > 0 && !ended && !http2_charge(c, &c->frames, 1))
        return false;
    if (h && h->we_reset)
        return true;
    /* curl 7.88 ends its upload at a refusal. Without a body, it finishes only after more input. */
    if (h && ended && h->is_refused && h->sent_end && h->s.out_body_bytes == 0)
        (void)nghttp2_submit_ping(c->session, NGHTTP2_FLAG_NONE, NULL);
    if (h && !h->s.in_has_head)
        break_off(c, h, "a body without a head");
    else if (h && ended)
        end_in(c, h);
    return true;
}

/* May the client's reset be part of a flood? Programs cancel a stream when they have read enough of it, and a call when they have
 * waited too long. */
static bool is_reset_early(const struct http2 *c, const struct http2_stream *h)
{
    return !h->s.out_head_sent && (!c->is_internal || http2_now_ms(c) < h->s.started_ms + LIMIT_H2_EARLY_RESET_MS);
}

static int on_frame_recv(nghttp2_session *session, const nghttp2_frame *f, void *arg)
{
    struct http2 *c = arg;
    struct http2_stream *h = f->hd.stream_id ? http2_find(c, f->hd.stream_id) : NULL;

    (void)session; /* it is the connection's */
    if (f->hd.type == NGHTTP2_RST_STREAM ||
        ((f->hd.type == NGHTTP2_HEADERS || f->hd.type == NGHTTP2_DATA) && (f->hd.flags & NGHTTP2_FLAG_END_STREAM)))
        http2_note_ended(c, f->hd.stream_id);
    switch (f->hd.type) {
    case NGHTTP2_HEADERS:
        if (h)
            head_done(c, h, f);
        break;
    case NGHTTP2_DATA:
        return data_done(c, h, f) ? 0 : NGHTTP2_ERR_CALLBACK_FAILURE;
    case NGHTTP2_RST_STREAM:
        if (h) {
            h->peer_reset = true;
            h->s.reset_code = f->rst_stream.error_code;
        }
        if (h && c->codec.is_server && is_reset_early(c, h) && !http2_charge(c, &c->resets, RESET_COST))
            return NGHTTP2_ERR_CALLBACK_FAILURE;
        break;
    case NGHTTP2_SETTINGS:
        c->greeted = c->greeted || !(f->hd.flags & NGHTTP2_FLAG_ACK);
        http2_kick(c); /* more streams may be allowed now */
        if (!http2_check_windows(c, &f->settings))
            return NGHTTP2_ERR_CALLBACK_FAILURE;
        break;
    case NGHTTP2_GOAWAY:
        if (!c->codec.is_server)
            c->codec.draining = true;
        http2_kick(c);
        break;
    default:
        break;
    }
    return 0;
}

/* Of a body that nobody wants. A client that was answered gets no more credit for it, and not for long: then it is told to
 * stop. One that was refused gets credit until then, since it may read the status only while it can send. */
static void drop(struct http2 *c, struct http2_stream *h, int32_t id, size_t n)
{
    if (!h || h->stop_ms == 0 || h->is_refused) {
        (void)nghttp2_session_consume(c->session, id, n);
        return;
    }
    (void)nghttp2_session_consume_connection(c->session, n);
    h->dropped += n;
    if (h->dropped > LIMIT_H2_STOP_BYTES && h->s.in_head.framing != HTTP_BODY_LENGTH)
        http2_stop(c, h);
}

static int on_data(nghttp2_session *session, uint8_t flags, int32_t id, const uint8_t *data,
                   size_t n, void *arg)
{
    struct http2 *c = arg;
    struct http2_stream *h = http2_find(c, id);
    struct str front = bytes_front(&c->in);

    (void)flags; /* the end is told by the frame */
    if (h)
        h->received += n;
    if (h && c->codec.is_server && !h->we_reset && h->s.in_head.framing == HTTP_BODY_LENGTH &&
        h->received > h->s.in_head.content_length)
        reset_malformed(c, h, WRONG_LENGTH);
    if (!h || h->we_reset || !h->s.in_has_head || h->s.in_ended || h->released || h->held + n > h->window.size) {
        drop(c, h, id, n); /* what is beyond its credit resets the stream, too */
        return 0;
    }
    if (n < SHARE_BYTES)
        bytes_append(&h->s.in, text_of(data, n));
    else
        bytes_share(&h->s.in, &c->in, (size_t)((const char *)data - front.p), n);
    h->s.in_body_bytes += n;
    c->pace.bytes += n;
    h->held += n;
    (void)nghttp2_session_consume_connection(session, n);
    stream_note(&h->s, STREAM_NOTE_DATA);
    return 0;
}

static int on_invalid(nghttp2_session *session, const nghttp2_frame *f, int error, void *arg)
{
    struct http2 *c = arg;
    struct http2_stream *h = f->hd.stream_id ? http2_find(c, f->hd.stream_id) : NULL;

    (void)session; /* it is the connection's */
    return note_malformed(c, h, nghttp2_strerror(error)) ? 0 : NGHTTP2_ERR_CALLBACK_FAILURE;
}

static enum stream_reset reset_of(const struct http2_stream *h, uint32_t code)
{
    if (h->we_reset)
        return STREAM_RESET_PROTOCOL;
    if (code == NGHTTP2_REFUSED_STREAM && !h->s.in_has_head)
        return STREAM_RESET_REFUSED;
    return h->peer_reset ? STREAM_RESET_PEER : STREAM_RESET_CLOSED;
}

static int on_stream_close(nghttp2_session *session, int32_t id, uint32_t code, void *arg)
{
    struct http2 *c = arg;
    struct http2_stream *h = http2_find(c, id);

    (void)session; /* it is the connection's */
    if (!h)
        return 0;
    if (code != NGHTTP2_NO_ERROR && !h->peer_reset && code != NGHTTP2_REFUSED_STREAM &&
        code != NGHTTP2_CANCEL)
        h->we_reset = true; /* nghttp2 found something wrong */
    http2_detach(h, reset_of(h, code));
    return 0;
}

void http2_set_callbacks_in(nghttp2_session_callbacks *cb)
{
    nghttp2_session_callbacks_set_on_begin_headers_callback(cb, on_begin_headers);
    nghttp2_session_callbacks_set_on_header_callback(cb, on_header);
    nghttp2_session_callbacks_set_on_frame_recv_callback(cb, on_frame_recv);
    nghttp2_session_callbacks_set_on_data_chunk_recv_callback(cb, on_data);
    nghttp2_session_callbacks_set_on_invalid_frame_recv_callback(cb, on_invalid);
    nghttp2_session_callbacks_set_on_stream_close_callback(cb, on_stream_close);
}
