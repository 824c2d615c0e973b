/* HTTP/2: which requests are well-formed, with nghttp2's own checks as the judge; and what gRPC
 * libraries send although RFC 9113 forbids it. */
#include "test/h2_rig.h"

#define GRPC ":method: POST|:scheme: http|:path: /t.T/Call|content-type: application/grpc"

static int on_request(nghttp2_session *session, const nghttp2_frame *f, void *arg)
{
    (void)session; /* there is one */
    *(bool *)arg |= f->hd.type == NGHTTP2_HEADERS;
    return 0;
}

static bool library_accepts(const char *fields, unsigned flags)
{
    const nghttp2_settings_entry upgrades = {NGHTTP2_SETTINGS_ENABLE_CONNECT_PROTOCOL, 1};
    nghttp2_session_callbacks *callbacks;
    nghttp2_session *session;
    bool is_accepted = false;
    struct buf b;

    CHECK_INT(nghttp2_session_callbacks_new(&callbacks), 0);
    nghttp2_session_callbacks_set_on_frame_recv_callback(callbacks, on_request);
    CHECK_INT(nghttp2_session_server_new(&session, callbacks, &is_accepted), 0);
    CHECK_INT(nghttp2_submit_settings(session, NGHTTP2_FLAG_NONE, &upgrades, 1), 0);
    buf_init(&b, 4096);
    buf_add(&b, H2_PREFACE);
    h2_frame(&b, H2_SETTINGS, 0, 0, STR_NONE);
    h2_head(&b, 1, flags, fields);
    CHECK_INT(nghttp2_session_mem_recv(session, (const uint8_t *)b.p, b.n), b.n);
    buf_done(&b);
    nghttp2_session_del(session);
    nghttp2_session_callbacks_del(callbacks);
    return is_accepted;
}

static size_t next_random(uint32_t *seed, size_t below)
{
    *seed = *seed * 1664525u + 1013904223u;
    return (*seed >> 8) % below;
}

/* A good request, with up to two fields replaced, inserted or removed. */
static void random_fields(uint32_t *seed, struct buf *out)
{
    static const char *const good[][6] = {
        {":method: POST", ":scheme: http", ":path: /", ":authority: a", "te: trailers"},
        {":method: GET", ":path: /", ":scheme: https", "host: a", "content-length: 0"},
        {":method: CONNECT", ":authority: a:1"},
        {":method: CONNECT", ":protocol: websocket", ":scheme: http", ":path: /", ":authority: a"},
    };
    static const char *const others[] = {
        ":method: GET",
        ":method: CONNECT",
        ":method: G T",
        ":method: ",
        ":scheme: http",
        ":scheme: h/p",
        ":scheme: ",
        ":path: /",
        ":path: ",
        ":path: x",
        ":path: *",
        ":path: /a b",
        ":path: /a\tb",
        ":path: /\x7f",
        ":authority: a",
        ":authority: a/b",
        ":authority: a b",
        ":authority: a\r\nx",
        ":protocol: websocket",
        ":protocol: ",
        ":status: 200",
        ":x: y",
        "host: a",
        "host: ",
        "host: a/b",
        "te: gzip",
        "te: Trailers",
        "connection: close",
        "keep-alive: 1",
        "proxy-connection: x",
        "transfer-encoding: chunked",
        "upgrade: x",
        "content-length: 0",
        "content-length: 5",
        "content-length: +5",
        "content-length: -0",
        "content-length: 5,5",
        "content-length: ",
        "content-length: 9223372036854775808",
        "x: y",
        "X: y",
        "x y: z",
        "x:y: z",
        "\xe9: y",
        "x: \xe9",
        "x: a\nb",
        "x: a\rb",
        "x: \x01",
        "x: \x7f",
    };
    const char *const *base = good[next_random(seed, COUNT(good))];
    const size_t edits[] = {next_random(seed, 7), next_random(seed, 14)};

    for (size_t i = 0; i < COUNT(good[0]); i++) {
        const bool is_edited = i == edits[0] || i == edits[1];

        if (is_edited && next_random(seed, 4) > 0)
            buf_printf(out, "%s%s", out->n ? "|" : "", others[next_random(seed, COUNT(others))]);
        if (base[i] && (!is_edited || next_random(seed, 2) > 0))
            buf_printf(out, "%s%s", out->n ? "|" : "", base[i]);
    }
    buf_addc(out, '\0');
}

TEST(a_request_is_malformed_exactly_if_the_library_says_so)
{
    unsigned wrong = 0, accepted = 0;
    uint32_t seed = 1;

    for (int round = 0; round < 4000; round++) {
        const unsigned flags = next_random(&seed, 2) ? H2_END_STREAM : 0;
        const struct h2_seen *reset;
        struct buf fields;
        struct rig r;
        bool is_good;

        buf_init(&fields, 4096);
        random_fields(&seed, &fields);
        is_good = library_accepts(fields.p, flags);
        if (flags && strstr(fields.p, "content-length: 5")) /* it finds that after the head */
            is_good = false;
        serving(&r);
        r.server.codec->connects = true;
        h2_head(&r.b, 1, flags, fields.p);
        say(&r);
        reset = h2_seen(&r.raw, H2_RST, 1, 0);
        accepted += r.server.count > 0;
        if (is_good ? reset && reset->code == NGHTTP2_PROTOCOL_ERROR : r.server.count > 0) {
            wrong++;
            print_error("%s: %s\n", is_good ? "refused" : "accepted", fields.p);
        }
        finish(&r);
        buf_done(&fields);
    }
    CHECK_INT(wrong, 0);
    CHECK(accepted > 400);
}

TEST(no_byte_beyond_the_length_reaches_the_owner)
{
    struct rig r;

    serving(&r);
    h2_head(&r.b, 1, 0, H2_POST "|content-length: 3");
    h2_frame(&r.b, H2_DATA, 0, 1, STR("ab"));
    h2_frame(&r.b, H2_DATA, 0, 1, STR("cd"));
    h2_frame(&r.b, H2_DATA, H2_END_STREAM, 1, STR("e"));
    say(&r);
    check_in(asked(&r, 0), "ab");
    CHECK(!asked(&r, 0)->in_ended);
    CHECK_INT(asked(&r, 0)->reset, STREAM_RESET_PROTOCOL);
    finish(&r);
}

TEST(blanks_around_a_value_are_removed_but_those_of_a_status_text_are_escaped)
{
    struct stream *call;
    struct rig r;

    serving(&r);
    h2_head(&r.b, 1, 0, H2_POST "|x:  a b\t");
    say(&r);
    CHECK_TEXT(field(&asked(&r, 0)->in_head, "x"), "a b");
    finish(&r);

    calling(&r);
    call = answer(&r, h2_ask(&r.client, "POST", true));
    go(&r);
    h2_head(&r.b, 1, H2_END_STREAM, ":status: 200|x: a |grpc-message:   a  ");
    say(&r);
    CHECK_TEXT(field(&call->in_head, "x"), "a");
    CHECK_TEXT(field(&call->in_head, "grpc-message"), "%20 a %20");
    finish(&r);
}

TEST(only_grpc_may_have_an_authority_that_is_no_host)
{
    struct rig r;

    serving(&r);
    h2_head(&r.b, 1, 0, ":authority: A:1,b/c|" GRPC "|host: other");
    h2_head(&r.b, 3, 0, ":authority: A:1,b/c|" GRPC "-web");
    h2_head(&r.b, 5, 0, ":authority: a\r\nx: y|" GRPC);
    say(&r);
    CHECK_INT(r.server.count, 1);
    CHECK_STR(asked(&r, 0)->in_head.authority, "");
    CHECK_STR(asked(&r, 0)->in_head.opaque_authority, "A:1,b/c");
    CHECK_TEXT(field(&asked(&r, 0)->in_head, "host"), "-");
    finish(&r);
}

/* The frame comes whole, and in pieces of every size. */
TEST(a_client_may_name_its_own_stream_in_a_goaway)
{
    for (size_t piece = 1; piece <= 20; piece++) {
        struct buf frame;
        struct rig r;

        serving(&r);
        h2_head(&r.b, 1, H2_END_STREAM, H2_GET);
        buf_init(&frame, 64);
        h2_frame(&frame, H2_GOAWAY, 0, 0, (struct str){"\0\0\0\1\0\0\0\0bye", 11});
        for (size_t at = 0; at < frame.n; at += piece) {
            buf_add(&r.b, str_sub(buf_str(&frame), at, piece));
            say(&r);
        }
        buf_done(&frame);
        h2_reply(asked(&r, 0), 200, true);
        go(&r);
        assert_null(r.server.codec->failure);
        assert_non_null(h2_seen(&r.raw, H2_HEADERS, 1, 0));
        finish(&r);
    }
}

static void open_server(struct rig *r, bool is_internal)
{
    init(r);
    h2_raw_init(&r->raw, r->loop);
    r->has_raw = true;
    io_pair(&r->server.io, &r->server.task, 0, &r->raw.peer.io, &r->raw.peer.task, 0);
    if (is_internal) {
        r->server.h2 =
            http2_internal_server_new(r->loop, &r->server.io, NULL, &h2_side_ops, &r->server);
        r->server.codec = http2_codec(r->server.h2);
    } else {
        h2_side_serve(&r->server, NULL);
    }
    buf_add(&r->b, H2_PREFACE);
    h2_frame(&r->b, H2_SETTINGS, 0, 0, STR_NONE);
}

static bool is_cut_by_resets(bool is_internal, int64_t wait_ms, bool has_response)
{
    struct rig r;
    bool is_cut;

    open_server(&r, is_internal);
    for (uint32_t id = 1; id < 4 * LIMIT_H2_RESETS && !r.raw.peer.ended; id += 100) {
        for (uint32_t i = 0; i < 100; i += 2)
            h2_head(&r.b, id + i, 0, H2_POST);
        say(&r);
        for (size_t i = 0; has_response && i < r.server.count; i++)
            h2_reply(asked(&r, i), 200, false);
        later(&r, wait_ms);
        for (uint32_t i = 0; i < 100; i += 2)
            h2_frame32(&r.b, H2_RST, id + i, NGHTTP2_CANCEL);
        say(&r);
        while (r.server.count > 0)
            h2_let_go(&r.server, --r.server.count);
    }
    is_cut = r.raw.peer.ended;
    finish(&r);
    return is_cut;
}

TEST(only_early_resets_are_a_flood)
{
    CHECK(is_cut_by_resets(true, LIMIT_H2_EARLY_RESET_MS - 1, false));
    CHECK(!is_cut_by_resets(true, LIMIT_H2_EARLY_RESET_MS, false));
    CHECK(is_cut_by_resets(false, LIMIT_H2_EARLY_RESET_MS, false));
    CHECK(!is_cut_by_resets(false, 0, true));
}

TEST(data_after_a_reset_ends_only_its_stream)
{
    struct rig r;

    serving(&r);
    h2_head(&r.b, 1, 0, H2_POST);
    h2_frame32(&r.b, H2_RST, 1, NGHTTP2_CANCEL);
    h2_frame(&r.b, H2_DATA, H2_END_STREAM, 1, STR("x"));
    h2_head(&r.b, 3, H2_END_STREAM, H2_GET);
    say(&r);
    CHECK_INT(asked(&r, 1)->reset, STREAM_RESET_NONE);
    assert_null(r.server.codec->failure);
    finish(&r);
}

TEST(a_slow_drain_greets_late_and_begins_at_the_first_request)
{
    struct rig r;

    open_server(&r, true);
    http2_drain_slowly(r.server.h2, 1000);
    say(&r);
    later(&r, 999);
    CHECK_INT(r.raw.count, 0);
    later(&r, 1);
    assert_non_null(h2_seen(&r.raw, H2_SETTINGS, 0, 0));
    assert_null(h2_seen(&r.raw, H2_GOAWAY, 0, 0));
    later(&r, LIMIT_DRAIN_IDLE_MS);
    assert_non_null(h2_seen(&r.raw, H2_GOAWAY, 0, 0));
    finish(&r);

    open_server(&r, true);
    http2_drain_slowly(r.server.h2, 1000);
    h2_head(&r.b, 1, H2_END_STREAM, H2_GET);
    say(&r);
    CHECK_INT(r.raw.seen[0].type, H2_SETTINGS);
    CHECK_INT(h2_seen(&r.raw, H2_GOAWAY, 0, 0)->last, INT32_MAX);
    CHECK_INT(r.server.count, 1);
    finish(&r);
}

enum provocation {
    TOO_MANY_TRAILERS,
    TRAILERS_WITHOUT_END,
    MALFORMED_TRAILER,
    BODY_TOO_LONG,
    BODY_TOO_SHORT,
    DATA_AFTER_END,
    HEADERS_AFTER_END,
    NO_CREDIT,
    TOO_MUCH_CREDIT,
    PROVOCATIONS
};

/* A valid head, which starts a request, and then what makes the server reset it. */
static void provoke_reset(struct buf *b, uint32_t id, enum provocation way)
{
    char trailers[LIMIT_HEADERS + 1];

    h2_head(b, id, way == DATA_AFTER_END || way == HEADERS_AFTER_END ? H2_END_STREAM : 0,
            way == BODY_TOO_LONG || way == BODY_TOO_SHORT ? H2_POST "|content-length: 2" : H2_POST);
    switch (way) {
    case TOO_MANY_TRAILERS:
        memset(trailers, 0x90, sizeof(trailers)); /* accept-encoding, from HPACK's static table */
        h2_block(b, id, H2_END_STREAM, (struct str){trailers, sizeof(trailers)}, H2_FRAME_BYTES);
        break;
    case TRAILERS_WITHOUT_END:
    case HEADERS_AFTER_END:
        h2_head(b, id, 0, "x: y");
        break;
    case MALFORMED_TRAILER:
        h2_head(b, id, H2_END_STREAM, "X: y");
        break;
    case BODY_TOO_LONG:
    case BODY_TOO_SHORT:
    case DATA_AFTER_END:
        h2_frame(b, H2_DATA, H2_END_STREAM, id, way == BODY_TOO_LONG ? STR("abc") : STR("a"));
        break;
    case NO_CREDIT:
    case TOO_MUCH_CREDIT:
        h2_frame32(b, H2_WINDOW, id, way == NO_CREDIT ? 0 : INT32_MAX);
        break;
    case PROVOCATIONS:
        fail();
    }
}

TEST(resets_that_a_client_provokes_are_a_flood_too)
{
    unsigned unlimited = 0;

    for (enum provocation way = 0; way < PROVOCATIONS; way++) {
        struct rig r;

        serving(&r);
        for (uint32_t i = 0; i <= LIMIT_H2_RESETS && !r.raw.peer.ended; i++) {
            provoke_reset(&r.b, 2 * i + 1, way);
            say(&r);
        }
        CHECK(r.server.count > 0);
        unlimited |= r.raw.peer.ended ? 0 : BIT(way);
        finish(&r);
    }
    CHECK_INT(unlimited, 0);
}
