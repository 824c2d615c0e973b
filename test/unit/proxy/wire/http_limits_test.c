/* Heads and trailers at each limit and one beyond it: in HTTP/1 and HTTP/2, as request and as
 * response, with gRPC and without, and filled with each field of test/special_fields.h.
 *
 * Beyond a limit a message is refused. At the limit it fares as a small one with the same fields
 * does, and if it is accepted, both versions of HTTP can send it on.
 */
#include "test/h2_rig.h"
#include "test/special_fields.h"

#define ORDINARY      (&special_fields[0])
#define FEW           10u /* more than HTTP/1 takes of Connection */
#define H2_FIELD_COST 32u /* RFC 9113 6.5.2 */
#define TEXT_MAX      (1u << 20)
#define TURNS         8u

struct message {
    bool is_http2, is_request, is_grpc;
    bool in_trailers; /* which section is filled */
    const struct special_field *field;
    size_t times;  /* the field stands so often, or else: */
    size_t fields; /* as often as gives the section so many regular fields */
    size_t bytes;  /* of the section, which an ordinary field pads; 0: no padding */
    unsigned extra_fields;
    size_t method_bytes, target_bytes, chunk_line_bytes, informational, continuations;
};

struct result {
    bool is_accepted, is_cut; /* cut: the connection has ended with ENHANCE_YOUR_CALM */
    unsigned status;          /* of the refusal of a request */
    size_t sent, kept;        /* of the field */
};

/* ---- building a message ---- */

struct section {
    const struct message *m;
    struct buf text;
    size_t fields, bytes; /* as the limits count them */
};

static struct str filler(char c, size_t n)
{
    static char text[LIMIT_HEAD_BYTES];

    CHECK(n <= sizeof(text));
    return (struct str){memset(text, c, n), n};
}

static size_t field_cost(const struct message *m, const char *name)
{
    return strlen(name) + (m->is_http2 ? H2_FIELD_COST : strlen(": \r\n"));
}

static void add_field(struct section *s, const char *name, struct str value)
{
    s->fields += name[0] != ':';
    s->bytes += field_cost(s->m, name) + value.n;
    if (s->m->is_http2)
        h2_field(&s->text, str_from(name), value);
    else
        buf_printf(&s->text, "%s: %.*s\r\n", name, STR_ARG(value));
}

static struct section begin_section(const struct message *m)
{
    struct section s = {.m = m, .bytes = m->is_http2 ? 0 : strlen("\r\n")};

    buf_init(&s.text, TEXT_MAX);
    return s;
}

static struct section begin_head(const struct message *m)
{
    struct section s = begin_section(m);
    const struct str method = m->method_bytes ? filler('A', m->method_bytes) : STR("POST");
    const struct str target = m->target_bytes ? filler('/', m->target_bytes) : STR("/");

    if (!m->is_http2) {
        if (m->is_request)
            buf_printf(&s.text, "%.*s %.*s HTTP/1.1\r\n", STR_ARG(method), STR_ARG(target));
        else
            buf_adds(&s.text, "HTTP/1.1 200 OK\r\n");
        s.bytes += s.text.n;
        add_field(&s, m->is_request ? "host" : "via", STR("a"));
        add_field(&s, "transfer-encoding", STR("chunked"));
    } else if (m->is_request) {
        add_field(&s, ":method", method);
        add_field(&s, ":scheme", STR("http"));
        add_field(&s, ":path", target);
        add_field(&s, ":authority", STR("a"));
    } else {
        add_field(&s, ":status", STR("200"));
    }
    add_field(&s, "content-type", m->is_grpc ? STR("application/grpc") : STR("text/plain"));
    return s;
}

/* Returns how often it has added the message's field. */
static size_t fill(struct section *s)
{
    const struct message *m = s->m;
    const size_t times = m->fields ? m->fields - s->fields : m->times;

    for (size_t i = 0; i < times; i++)
        add_field(s, m->field->name, str_from(m->field->value));
    if (m->bytes)
        add_field(s, "x-padding", filler('p', m->bytes - s->bytes - field_cost(m, "x-padding")));
    return times;
}

static void add_block(struct buf *out, const struct section *s, bool is_trailers)
{
    const size_t more = is_trailers == s->m->in_trailers ? s->m->continuations : 0;
    const unsigned flags = is_trailers ? H2_END_STREAM : 0;
    const struct str block = buf_str(&s->text);

    if (more == 0) {
        h2_block(out, 1, flags, block, H2_FRAME_BYTES);
        return;
    }
    for (size_t i = 0; i < more; i++)
        h2_frame(out, i ? H2_CONTINUATION : H2_HEADERS, i ? 0 : flags, 1, str_sub(block, i, 1));
    h2_frame(out, H2_CONTINUATION, H2_END_HEADERS, 1, str_sub(block, more, block.n));
}

/* Returns what fill() does. */
static size_t build(const struct message *m, struct buf *out)
{
    struct section head = begin_head(m), trailers = begin_section(m);
    const size_t times = fill(m->in_trailers ? &trailers : &head);

    if (m->is_http2) {
        for (size_t i = 0; i < m->informational; i++)
            h2_head(out, 1, 0, ":status: 103");
        add_block(out, &head, false);
        add_block(out, &trailers, true);
    } else {
        for (size_t i = 0; i < m->informational; i++)
            buf_adds(out, "HTTP/1.1 103 Early Hints\r\n\r\n");
        buf_add(out, buf_str(&head.text));
        buf_adds(out, m->chunk_line_bytes ? "\r\n0;" : "\r\n0");
        if (m->chunk_line_bytes)
            buf_add(out, filler('e', m->chunk_line_bytes - strlen("0;\r\n")));
        buf_printf(out, "\r\n%s\r\n", buf_cstr(&trailers.text));
    }
    buf_done(&head.text);
    buf_done(&trailers.text);
    return times;
}

/* ---- a codec and its peer ---- */

struct connection {
    struct h2_side side;
    struct http1 http1;
    struct h2_raw raw;
};

static void open_connection(struct connection *c, struct loop *l, bool is_http2, bool is_server)
{
    struct h2_side *side = &c->side;

    h2_side_init(side, l);
    h2_raw_init(&c->raw, l);
    io_pair(&side->io, &side->task, 0, &c->raw.peer.io, &c->raw.peer.task, 0);
    c->raw.peer.on_data = NULL;
    side->codec = &c->http1.codec;
    if (is_http2 && is_server)
        h2_side_serve(side, NULL);
    else if (is_http2)
        h2_side_call(side);
    else if (is_server)
        http1_server_init(&c->http1, l, &side->io, NULL, &h2_side_ops, side);
    else
        http1_client_init(&c->http1, l, &side->io, &h2_side_ops, side);
    if (is_http2 && is_server)
        peer_say(&c->raw.peer, H2_PREFACE);
    if (is_http2)
        peer_say(&c->raw.peer, BYTES_OF("\0\0\0\4\0\0\0\0\0")); /* SETTINGS */
}

static void close_connection(struct connection *c)
{
    h2_side_done(&c->side);
    h2_raw_done(&c->raw);
    turns(c->side.loop, 2);
}

static size_t deliver(struct connection *c, const struct message *m)
{
    struct buf text;
    size_t times;

    buf_init(&text, TEXT_MAX);
    times = build(m, &text);
    h2_raw_say(&c->raw, &text);
    buf_done(&text);
    turns(c->side.loop, TURNS);
    return times;
}

static bool can_send_on(const struct stream *from, struct loop *l, bool is_http2)
{
    struct connection c = {0};
    struct stream *to;
    bool is_sent;

    open_connection(&c, l, is_http2, !from->in_head.is_request);
    if (from->in_head.is_request)
        c.side.got[c.side.count++] = codec_open(c.side.codec, &c.side.task, 0);
    else
        deliver(&c, &(struct message){.is_http2 = is_http2, .is_request = true});
    to = c.side.got[0];
    stream_send_head(to, &from->in_head, false);
    stream_send_trailers(to, from->in_trailers, from->in_trailer_count);
    turns(l, TURNS);
    is_sent = to->out_sent && to->reset == STREAM_RESET_NONE;
    close_connection(&c);
    return is_sent;
}

/* ---- verdicts ---- */

#define EXPECT(m, condition) expect((m), (condition), #condition)

static void expect(const struct message *m, bool holds, const char *condition)
{
    if (holds)
        return;
    print_error("HTTP/%d %s%s, %s in its %s; %zu times, %zu fields, %zu bytes: not %s\n",
                1 + m->is_http2, m->is_grpc ? "gRPC " : "", m->is_request ? "request" : "response",
                m->field->name, m->in_trailers ? "trailers" : "head", m->times, m->fields, m->bytes,
                condition);
    fail();
}

static struct result receive(const struct message *m)
{
    struct err err;
    struct loop *l = loop_new(&err);
    struct connection c = {0};
    struct result r = {0};
    const struct h2_seen *goaway;
    const struct stream *s;

    open_connection(&c, l, m->is_http2, m->is_request);
    c.side.codec->extra_fields = m->extra_fields;
    if (m->is_http2)
        c.raw.peer.on_data = raw_server_data;
    if (!m->is_request)
        h2_ask(&c.side, "GET", true);
    turns(l, 2);
    r.sent = deliver(&c, m);
    s = c.side.got[0];
    goaway = h2_seen(&c.raw, H2_GOAWAY, 0, 0);
    r.is_cut = goaway && goaway->code == NGHTTP2_ENHANCE_YOUR_CALM;
    r.status = c.side.codec->failure_status;
    r.is_accepted = s && s->in_ended;
    if (r.is_accepted) {
        r.kept = m->in_trailers ? s->in_trailer_count
                                : http_count(&s->in_head, str_from(m->field->name));
        EXPECT(m, can_send_on(s, l, false) && can_send_on(s, l, true));
    } else {
        EXPECT(m, s ? s->reset != STREAM_RESET_NONE : r.status > 0 || r.is_cut);
    }
    close_connection(&c);
    loop_free(l);
    EXPECT(m, bytes_pool_live() == 0);
    return r;
}

/* Set a size of the message to its limit and to one more. `status` refuses a request's head. */
static void check_edge(struct message *m, size_t *size, size_t limit, unsigned status)
{
    const struct result small = receive(m);
    struct result at, beyond;

    *size = limit;
    at = receive(m);
    EXPECT(m, small.is_accepted || m->field != ORDINARY);
    EXPECT(m, at.is_accepted == small.is_accepted);
    EXPECT(m, at.kept == (small.kept >= FEW ? small.kept - small.sent + at.sent : small.kept));
    *size = limit + 1;
    beyond = receive(m);
    EXPECT(m, !beyond.is_accepted);
    if (status && small.is_accepted && m->is_request && !m->in_trailers)
        EXPECT(m, beyond.status == status);
}

static void for_each_message(size_t field_count, void (*check)(struct message m))
{
    for (size_t i = 0; i < 16 * field_count; i++)
        check((struct message){.is_http2 = i & 1,
                               .is_request = i & 2,
                               .is_grpc = i & 4,
                               .in_trailers = i & 8,
                               .field = &special_fields[i / 16],
                               .times = FEW});
}

static void check_fields(struct message m)
{
    const size_t limit = LIMIT_HEADERS + (m.in_trailers ? 0 : m.extra_fields);

    if (m.is_http2 && !m.in_trailers && strcmp(m.field->name, "cookie") == 0) {
        /* Its pieces count as one field, so their limit is the size of the head. */
        struct section head = begin_head(&m);
        const size_t piece = field_cost(&m, m.field->name) + strlen(m.field->value);

        buf_done(&head.text);
        check_edge(&m, &m.times, (LIMIT_HEAD_BYTES - head.bytes) / piece, 431);
    } else {
        check_edge(&m, &m.fields, limit, 431);
    }
}

TEST(fields_of_a_section)
{
    for_each_message(COUNT(special_fields), check_fields);
}

static void check_added_fields(struct message m)
{
    m.extra_fields = LIMIT_HEADERS_ADDED;
    check_fields(m);
}

TEST(fields_of_a_section_between_agents)
{
    for_each_message(COUNT(special_fields), check_added_fields);
}

static void check_bytes(struct message m)
{
    m.bytes = LIMIT_TRAILER_BYTES / 2;
    check_edge(&m, &m.bytes, m.in_trailers && !m.is_http2 ? LIMIT_TRAILER_BYTES : LIMIT_HEAD_BYTES,
               431);
}

TEST(bytes_of_a_section)
{
    for_each_message(COUNT(special_fields), check_bytes);
}

/* Far beyond the other limits, a message ends the whole connection. */
static void check_fields_seen(struct message m)
{
    const size_t pseudo_fields = m.is_request ? 4 : 1;

    if (!m.is_http2 || !receive(&m).is_accepted)
        return;
    for (size_t more = 0; more <= 1; more++) {
        struct result r;

        m.fields = LIMIT_H2_FIELDS_SEEN - (m.in_trailers ? 0 : pseudo_fields) + more;
        r = receive(&m);
        EXPECT(&m, !r.is_accepted && r.is_cut == more);
    }
}

TEST(fields_of_a_block_of_http2)
{
    for_each_message(COUNT(special_fields), check_fields_seen);
}

static void check_start(struct message m)
{
    struct message other = m;

    if (m.is_request) {
        check_edge(&m, &m.method_bytes, LIMIT_METHOD_BYTES, 501);
        check_edge(&other, &other.target_bytes, LIMIT_TARGET_BYTES, 414);
    } else {
        check_edge(&m, &m.informational, LIMIT_INFORMATIONAL, 0);
    }
}

TEST(method_target_and_informational_responses)
{
    for_each_message(1, check_start);
}

static void check_framing(struct message m)
{
    if (m.is_http2)
        check_edge(&m, &m.continuations, LIMIT_H2_CONTINUATION, 0);
    else
        check_edge(&m, &m.chunk_line_bytes, LIMIT_CHUNK_EXT, 400);
}

TEST(continuation_frames_and_chunk_lines)
{
    for_each_message(1, check_framing);
}
