/* The control thread's client with servers of both versions of HTTP, plain and by TLS: whole
 * answers, those that must be refused, and a cancel at each point of the way. */
#include "test/test.h"
#include "test/wire.h"

#include <netinet/in.h>
#include <sys/socket.h>
#include <unistd.h>

#include "mesh/os/resolver.h"
#include "proxy/rpc/fetch.h"
#include "proxy/wire/http2.h"
#include "proxy/wire/tls.h"
#include "test/unit/fixtures/pki_world.h"

enum { ORIGIN_IO = STREAM_NOTE_BITS, ORIGIN_TIMES = 1u << (STREAM_NOTE_BITS + IO_NOTE_BITS) };

#define BODY_BYTES (300u << 10)

enum play {
    PLAY_ECHO,     /* echoes the request once it is complete */
    PLAY_TRAILERS, /* "hello", and grpc-status behind it */
    PLAY_LARGE,    /* BODY_BYTES */
    PLAY_REDIRECT,
    PLAY_HEAD,  /* a head and some of the body, and no more */
    PLAY_CUT,   /* the same, and it hangs up */
    PLAY_RESET, /* the same, and it resets the request */
    PLAY_SILENT,
    PLAY_MUTE,  /* does not even speak TLS */
    PLAY_NOISE, /* nothing like HTTP */
};

/* A server with one connection. */
static struct origin {
    enum play play;
    bool http2;
    struct tls_context *tls;
    int listener;
    struct addr at;
    struct task task;
    struct io io;
    struct http1 http1;
    struct codec *codec;
    struct stream *stream;
    bool accepted, is_closed, answered;
} origin;

static struct loop *loop;

static struct {
    unsigned calls, status;
    size_t body_bytes;
    char body[200], trailer[40];
    struct addr at;
    struct err err;
} got;

/* ---- the server ---- */

static void on_stream(void *owner, struct stream *s)
{
    (void)owner; /* there is one */
    origin.stream = s;
    stream_own(s, &origin.task, 0);
}

static void on_nothing(void *owner)
{
    (void)owner; /* there is no second request, and the test closes */
}

static const struct codec_owner_ops origin_ops = {
    .on_stream = on_stream, .on_idle = on_nothing, .on_end = on_nothing};

static void send_head(unsigned status, const char *location, bool end)
{
    struct http_head h;

    http_head_init(&h, &origin.stream->arena, false);
    h.status = status;
    h.keep_alive = true;
    if (location)
        http_add(&h, STR("location"), str_from(location));
    stream_send_head(origin.stream, &h, end);
}

static void send_text(struct str text, bool end)
{
    struct bytes b;

    bytes_init(&b);
    bytes_append(&b, text);
    stream_send_data(origin.stream, &b, end);
}

static void echo(struct stream *s)
{
    const struct http_head *h = &s->in_head;
    struct str agent = STR_NONE;
    char text[200];

    http_get(h, STR("user-agent"), &agent);
    snprintf(text, sizeof(text), "%u %.*s %.*s%.*s %.*s %llu", h->version, STR_ARG(h->method),
             STR_ARG(h->authority), STR_ARG(h->path), STR_ARG(agent),
             (unsigned long long)s->in_body_bytes);
    send_head(200, NULL, false);
    send_text(str_from(text), true);
}

static void answer(struct stream *s)
{
    static const struct http_field status = {STR_INIT("grpc-status"), STR_INIT("0")};
    char *block;

    switch (origin.play) {
    case PLAY_ECHO:
        echo(s);
        break;
    case PLAY_TRAILERS:
        send_head(200, NULL, false);
        send_text(STR("hello"), false);
        stream_send_trailers(s, &status, 1);
        break;
    case PLAY_LARGE:
        block = mem_zalloc(BODY_BYTES);
        send_head(200, NULL, false);
        send_text((struct str){block, BODY_BYTES}, true);
        mem_free(block);
        break;
    case PLAY_REDIRECT:
        send_head(307, "http://elsewhere.test/", true);
        break;
    case PLAY_HEAD:
    case PLAY_CUT:
    case PLAY_RESET:
        send_head(200, NULL, false);
        send_text(STR("some"), false);
        break;
    case PLAY_SILENT:
    case PLAY_MUTE:
    case PLAY_NOISE:
        break;
    }
}

static void speak(void)
{
    if (origin.http2) {
        origin.codec =
            http2_codec(http2_server_new(loop, &origin.io, NULL, NULL, &origin_ops, NULL));
    } else {
        http1_server_init(&origin.http1, loop, &origin.io, NULL, &origin_ops, NULL);
        origin.codec = &origin.http1.codec;
    }
}

static void origin_run(struct task *t, unsigned notes)
{
    struct stream *s = origin.stream;

    (void)t;     /* there is one */
    (void)notes; /* look at everything */
    if (!origin.codec) {
        if (origin.play != PLAY_MUTE && origin.play != PLAY_NOISE &&
            (!origin.tls || io_handshake(&origin.io) == IO_OK))
            speak();
        return;
    }
    if (!s || origin.is_closed)
        return;
    bytes_done(&s->in);
    stream_consumed(s);
    if (s->in_ended && !origin.answered) {
        origin.answered = true;
        answer(s);
    }
}

static void listen_here(void)
{
    struct sockaddr_in sa = {.sin_family = AF_INET, .sin_addr = {htonl(INADDR_LOOPBACK)}};
    socklen_t n = sizeof(sa);

    origin.listener = socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    CHECK_INT(bind(origin.listener, (struct sockaddr *)&sa, n), 0);
    CHECK_INT(listen(origin.listener, 8), 0);
    CHECK_INT(getsockname(origin.listener, (struct sockaddr *)&sa, &n), 0);
    CHECK(addr_from_sockaddr((struct sockaddr *)&sa, &origin.at));
}

static void accept_one(void)
{
    struct err err = {0};
    int fd = accept4(origin.listener, NULL, NULL, SOCK_NONBLOCK | SOCK_CLOEXEC);

    if (fd < 0)
        return;
    origin.accepted = true;
    io_init(&origin.io, &origin.task, ORIGIN_IO, fd);
    io_want_read(&origin.io, origin.play != PLAY_MUTE);
    if (origin.play == PLAY_NOISE)
        io_write_str(&origin.io, STR("220 mail.test ESMTP\r\n\r\n"));
    else if (origin.play != PLAY_MUTE && origin.tls)
        io_start_tls(&origin.io, tls_new(origin.tls, STR_NONE, STR_NONE, &err), NULL);
    task_wake(&origin.task, ORIGIN_TIMES);
}

static void close_origin(void)
{
    turns(loop, 3); /* what was said is on its way */
    if (origin.play == PLAY_CUT)
        codec_close(origin.codec);
    else
        stream_reset(origin.stream);
    origin.is_closed = true;
}

/* Run both sides until `what` is true. */
static bool run_until(const bool *what)
{
    for (int i = 0; i < 4000 && !*what; i++) {
        if (!origin.accepted)
            accept_one();
        loop_advance(loop, clock_is_frozen() ? 2 : 0);
        loop_turn(loop, clock_is_frozen() ? 0 : 2);
        if ((origin.play == PLAY_CUT || origin.play == PLAY_RESET) && origin.answered &&
            !origin.is_closed)
            close_origin();
    }
    return *what;
}

/* ---- the client ---- */

static bool is_done;

static void done(void *arg, const struct fetch_answer *a, const struct err *err)
{
    (void)arg; /* there is one */
    got.calls++;
    is_done = true;
    if (err) {
        got.err = *err;
        return;
    }
    got.status = a->status;
    got.at = a->at;
    got.body_bytes = a->body.n;
    snprintf(got.body, sizeof(got.body), "%.*s", (int)MIN(a->body.n, sizeof(got.body) - 1),
             a->body.p);
    if (a->trailer_count > 0)
        snprintf(got.trailer, sizeof(got.trailer), "%.*s %.*s", STR_ARG(a->trailers[0].name),
                 STR_ARG(a->trailers[0].value));
}

struct setting {
    bool http2, tls;
};

static const struct setting settings[] = {
    {false, false},
    {false, true},
    {true, false},
    {true, true},
};

static struct pki_world pki;
static struct tls_context *web;

static void begin(const struct setting *s, enum play play)
{
    static const char *const both[] = {"h2", "http/1.1", NULL}, *const old[] = {"http/1.1", NULL};
    struct tls_options client = {.peer = TLS_PEER_WEB, .alpn = both, .max_version = 13};
    struct tls_options server = {.alpn = s->http2 ? both : old, .max_version = 13};
    struct creds *none, *shown;
    struct err err = {0};

    memset(&got, 0, sizeof(got));
    is_done = false;
    origin = (struct origin){.play = play, .http2 = s->http2};
    loop = loop_new(&err);
    task_init(&origin.task, loop, origin_run);
    listen_here();
    if (!s->tls)
        return;
    pki_world_init(&pki, "cluster.local");
    shown = pki_world_creds(&pki, SERVER_URI, pki.now_ms);
    none = creds_new(STR_NONE, STR_NONE, ca_roots_pem(pki.ca), &err);
    origin.tls = tls_server_context(shown, NULL, &server, &err);
    web = tls_client_context(none, &client, &err);
    CHECK(origin.tls && web);
    creds_unref(none);
    creds_unref(shown);
}

static void finish(void)
{
    if (origin.stream)
        stream_release(origin.stream);
    if (origin.codec && !(origin.is_closed && origin.play == PLAY_CUT))
        codec_close(origin.codec);
    io_close(&origin.io);
    task_forget(&origin.task);
    close(origin.listener);
    if (origin.tls) {
        origin.tls = tls_context_unref(origin.tls);
        web = tls_context_unref(web);
        pki_world_done(&pki);
    }
    turns(loop, 5);
    CHECK_INT(loop_timers(loop), 0);
    loop_free(loop);
    CHECK_INT(bytes_pool_live(), 0);
}

static struct fetch_request request(void)
{
    return (struct fetch_request){
        .server = {.addrs = &origin.at, .addr_count = 1},
        .tls = web,
        .sni = STR("server.test"),
        .http2 = origin.http2,
        .host = STR("server.test"),
        .path = STR("/a?b"),
        .answer_max = BODY_BYTES,
        .timeout_ms = 20000,
    };
}

static void run_fetch(const struct fetch_request *r)
{
    (void)fetch_start(loop, r, done, NULL); /* it ends by itself */
    CHECK(run_until(&is_done));
    turns(loop, 3);
    CHECK_INT(got.calls, 1);
}

TEST(each_http_version_carries_request_and_response)
{
    char *block = mem_zalloc(BODY_BYTES);

    for (size_t i = 0; i < COUNT(settings); i++) {
        struct fetch_request r;
        char want[200];

        begin(&settings[i], PLAY_ECHO);
        r = request();
        run_fetch(&r);
        snprintf(want, sizeof(want), "%d GET server.test/a?b weft/" WEFT_VERSION " 0",
                 settings[i].http2 ? 20 : 11);
        CHECK_TEXT(got.err.text, "");
        CHECK_TEXT(got.body, want);
        finish();
        begin(&settings[i], PLAY_ECHO);
        r = request();
        r.method = STR("POST");
        r.body = (struct str){block, BODY_BYTES};
        run_fetch(&r);
        snprintf(want, sizeof(want), "%d POST server.test/a?b weft/" WEFT_VERSION " %u",
                 settings[i].http2 ? 20 : 11, BODY_BYTES);
        CHECK_TEXT(got.err.text, "");
        CHECK_TEXT(got.body, want);
        finish();
    }
    mem_free(block);
}

TEST(trailers_are_returned)
{
    for (size_t i = 0; i < COUNT(settings); i++) {
        struct fetch_request r;

        begin(&settings[i], PLAY_TRAILERS);
        r = request();
        run_fetch(&r);
        CHECK_TEXT(got.body, "hello");
        CHECK_TEXT(got.trailer, "grpc-status 0");
        finish();
    }
}

TEST(a_response_has_a_size_limit)
{
    for (size_t i = 0; i < COUNT(settings); i++) {
        struct fetch_request r;

        begin(&settings[i], PLAY_LARGE);
        r = request();
        run_fetch(&r);
        CHECK_INT(got.body_bytes, BODY_BYTES);
        finish();
        begin(&settings[i], PLAY_LARGE);
        r = request();
        r.answer_max = BODY_BYTES - 1;
        run_fetch(&r);
        CHECK_INT(got.err.code, ERR_LIMIT);
        finish();
    }
}

TEST(a_malformed_response_is_an_error)
{
    static const struct {
        enum play play;
        enum err_code code;
        const char *want;
    } rows[] = {
        {PLAY_REDIRECT, ERR_INVALID, "redirects to http://elsewhere.test/, which is not followed"},
        {PLAY_CUT, ERR_IO, "the connection broke before the answer was complete"},
        {PLAY_RESET, ERR_IO, "before the answer was complete"},
        {PLAY_SILENT, ERR_IO, "no answer in time from 127.0.0.1:"},
        {PLAY_HEAD, ERR_IO, "no answer in time from 127.0.0.1:"},
        {PLAY_MUTE, ERR_IO, "no answer in time from 127.0.0.1:"},
        {PLAY_NOISE, ERR_IO, "no valid HTTP answer from 127.0.0.1:"},
    };

    for (size_t i = 0; i < COUNT(settings) * COUNT(rows); i++) {
        const struct setting *s = &settings[i / COUNT(rows)];
        bool is_noise = rows[i % COUNT(rows)].play == PLAY_NOISE;
        const char *want =
            is_noise && s->tls ? "no secure connection to 127.0.0.1:" : rows[i % COUNT(rows)].want;
        struct fetch_request r;

        begin(s, rows[i % COUNT(rows)].play);
        r = request();
        if (strstr(want, "in time"))
            r.timeout_ms = 300;
        run_fetch(&r);
        if (got.err.code != (is_noise && s->tls ? ERR_DENIED : rows[i % COUNT(rows)].code) ||
            !strstr(got.err.text, want))
            fail_msg("http2 %d, tls %d: %s", s->http2, s->tls, got.err.text);
        finish();
    }
}

TEST(the_servers_certificate_is_verified)
{
    struct fetch_request r;

    begin(&settings[3], PLAY_ECHO);
    r = request();
    r.sni = STR("other.test");
    run_fetch(&r);
    CHECK_INT(got.err.code, ERR_DENIED);
    CHECK(strstr(got.err.text, "no secure connection to 127.0.0.1:") != NULL);
    finish();
}

/* ---- names ---- */

TEST(a_name_leads_to_whichever_of_its_addresses_answers)
{
    struct fetch_request r;
    char name[40];

    begin(&settings[0], PLAY_ECHO);
    /* both families; IPv4 alone answers */
    snprintf(name, sizeof(name), "localhost:%u", origin.at.port);
    r = request();
    r.server = (struct fetch_server){.name = name};
    run_fetch(&r);
    CHECK_INT(got.status, 200);
    CHECK(addr_eq(&got.at, &origin.at));
    finish();
    begin(&settings[0], PLAY_ECHO);
    r = request();
    r.server = (struct fetch_server){.name = "localhost"};
    run_fetch(&r);
    CHECK_TEXT(got.err.text, "localhost is not HOST:PORT");
    finish();
}

/* A nameserver that never responds. c-ares uses port 53. */
static int open_nameserver(char conf[64])
{
    uint32_t ip = 0x7f400000 | ((uint32_t)getpid() & 0x1fffff) << 1 | 1;
    struct sockaddr_in at = {.sin_family = AF_INET, .sin_port = htons(53), .sin_addr = {htonl(ip)}};
    int fd = socket(AF_INET, SOCK_DGRAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    FILE *f;

    snprintf(conf, 64, "/tmp/weft-fetch-%d", (int)getpid());
    f = fopen(conf, "w");
    CHECK(f != NULL);
    fprintf(f, "nameserver %u.%u.%u.%u\n", ip >> 24, ip >> 16 & 255, ip >> 8 & 255, ip & 255);
    fclose(f);
    CHECK_INT(bind(fd, (struct sockaddr *)&at, sizeof(at)), 0);
    return fd;
}

TEST(a_silent_nameserver_is_named_as_the_cause)
{
    struct fetch_request r;
    char conf[64];
    int fd = open_nameserver(conf);

    clock_thaw(); /* c-ares has timeouts of its own */
    begin(&settings[0], PLAY_ECHO);
    r = request();
    r.server =
        (struct fetch_server){.name = "web.test:80", .resolver = resolver_new(loop, conf, 0)};
    r.timeout_ms = 100;
    run_fetch(&r);
    CHECK_TEXT(got.err.text, "no nameserver answered in time for web.test:80");
    resolver_free(r.server.resolver);
    finish();
    close(fd);
    unlink(conf);
}

/* ---- cancelled ---- */

TEST(a_fetch_can_be_cancelled_at_any_moment)
{
    char *block = mem_zalloc(BODY_BYTES);

    for (size_t i = 0; i < COUNT(settings); i++) {
        /* turns, from before the lookup until behind the answer */
        for (unsigned after = 0; after < 40; after++) {
            struct fetch_request r;
            struct fetch *f;
            char name[40];

            begin(&settings[i], after % 2 ? PLAY_LARGE : PLAY_HEAD);
            snprintf(name, sizeof(name), "localhost:%u", origin.at.port);
            r = request();
            r.server = (struct fetch_server){.name = name};
            r.method = STR("POST");
            r.body = (struct str){block, BODY_BYTES};
            f = fetch_start(loop, &r, done, NULL);
            for (unsigned turn = 0; turn < after && !is_done; turn++) {
                if (!origin.accepted)
                    accept_one();
                loop_turn(loop, 0);
            }
            if (!is_done)
                fetch_cancel(f);
            turns(loop, 5);
            CHECK_INT(got.calls, is_done);
            finish();
        }
    }
    mem_free(block);
}

/* ---- URLs ---- */

TEST(a_url_gives_server_and_target)
{
    static const struct {
        const char *url, *want; /* server, host, path, sni, expected; or words of the error */
        bool fails;
    } rows[] = {
        {"http://a.test", "a.test:80 a.test / - -", false},
        {"https://a.test/x?y=z#part", "a.test:443 a.test /x?y=z a.test -", false},
        {"HTTPS://a.test:8443?q", "a.test:8443 a.test:8443 /?q a.test -", false},
        {"https://[fd00::7]:8443/x", "[fd00::7]:8443 [fd00::7]:8443 /x - fd00::7", false},
        {"https://192.0.2.7/a b", "192.0.2.7:443 192.0.2.7 /a%20b - 192.0.2.7", false},
        {"http://a.test/\xc3\xbc", "a.test:80 a.test /%C3%BC - -", false},
        {"ftp://a.test/", "is not a URL with http:// or https://", true},
        {"/x", "is not a URL with http:// or https://", true},
        {"https:///x", "and a host", true},
        {"https://u:p@a.test/", "a user in it", true},
        {"https://a.test/x@y", "a.test:443 a.test /x@y a.test -", false},
        {"https://a b/", "the character ' ' in the host", true},
    };

    begin(&settings[1], PLAY_ECHO);
    for (size_t i = 0; i < COUNT(rows); i++) {
        struct fetch_request r = {.tls = web};
        struct err err = {0};
        struct arena a;
        char text[sizeof(err.text) + 300];

        arena_init(&a);
        if (fetch_url(&r, str_from(rows[i].url), &a, &err) == 0)
            snprintf(text, sizeof(text), "%s %.*s %.*s %.*s %.*s", r.server.name, STR_ARG(r.host),
                     STR_ARG(r.path), STR_ARG(r.sni.n ? r.sni : STR("-")),
                     STR_ARG(r.expect_uris.n ? r.expect_uris : STR("-")));
        else
            snprintf(text, sizeof(text), "%s", err.text);
        if ((err.text[0] != 0) != rows[i].fails ||
            (rows[i].fails ? !strstr(text, rows[i].want) : strcmp(text, rows[i].want) != 0))
            fail_msg("%s: %s", rows[i].url, text);
        CHECK_INT(r.tls != NULL,
                  rows[i].fails ||
                      str_eq_nocase(str_sub(str_from(rows[i].url), 0, 5), STR("https")));
        arena_done(&a);
    }
    finish();
}
