#include "proxy/rpc/fetch.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/un.h>
#include <unistd.h>

#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/os/dial.h"
#include "mesh/os/resolver.h"
#include "proxy/wire/http1.h"
#include "proxy/wire/http2.h"
#include "proxy/wire/tls.h"

enum {
    FETCH_IO_SHIFT = STREAM_NOTE_BITS,
    FETCH_TIMER = 1 << (STREAM_NOTE_BITS + IO_NOTE_BITS),
    FETCH_END = 2 << (STREAM_NOTE_BITS + IO_NOTE_BITS),
    FETCH_START = 4 << (STREAM_NOTE_BITS + IO_NOTE_BITS),
};

#define TARGET_MAX 320u /* text of the server for messages: a name with its port, or an address */

enum fetch_state {
    FETCH_LOOKUP,
    FETCH_CONNECT,
    FETCH_AGENT,  /* waiting for the agent to connect */
    FETCH_TUNNEL, /* waiting for the proxy's response to CONNECT */
    FETCH_HANDSHAKE,
    FETCH_EXCHANGE,
    FETCH_OVER,
};

struct fetch {
    struct loop *loop;
    struct fetch_request r; /* texts in `arena` */
    struct arena arena;
    fetch_fn *done;
    void *arg;
    struct task task;
    struct timer timer;
    struct resolver *resolver; /* of its own, or NULL */
    struct lookup *lookup;
    struct dial *dial; /* connecting by TCP */
    struct fetch *agent; /* the request for a tunnel */
    int64_t deadline_ms; /* 0: none */
    struct addr at;    /* what it is connected to */
    struct io io;      /* before there is a codec, and after an upgrade */
    struct codec *codec; /* NULL: not yet */
    struct http1 http1;  /* the codec, if it is not HTTP/2 */
    struct stream *stream;
    size_t sent; /* of the request's body */
    struct str peer_uri;
    struct buf body;
    struct bytes first;
    enum fetch_state state;
    struct err early; /* why it could not start, or why the agent was asked */
    bool failed_early;
    char target[TARGET_MAX];
    struct reap reap;
};

static void reap_fetch(struct reap *reap)
{
    struct fetch *f = CONTAINER(reap, struct fetch, reap);

    arena_done(&f->arena);
    mem_free(f);
}

/* Everything down; the memory goes at the end of the turn. */
static void finish(struct fetch *f)
{
    if (f->state == FETCH_OVER)
        return;
    f->state = FETCH_OVER;
    if (f->stream)
        stream_release(f->stream);
    f->stream = NULL;
    if (f->lookup)
        resolver_cancel(f->lookup);
    f->lookup = NULL;
    resolver_free(f->resolver);
    if (f->dial)
        dial_cancel(f->dial);
    f->dial = NULL;
    if (f->agent)
        fetch_cancel(f->agent);
    if (f->codec)
        codec_close(f->codec);
    io_close(&f->io);
    timer_stop(&f->timer);
    task_forget(&f->task);
    bytes_done(&f->first);
    buf_done(&f->body);
    if (f->r.tls)
        tls_context_unref(f->r.tls);
    loop_reap(f->loop, &f->reap, reap_fetch);
}

static void ask_agent(struct fetch *f);

static void fail(struct fetch *f, const struct err *err)
{
    if (f->r.server.agent_socket && f->state < FETCH_EXCHANGE) {
        f->early = *err;
        ask_agent(f);
        return;
    }
    f->done(f->arg, NULL, err);
    finish(f);
}

static void fail_text(struct fetch *f, enum err_code code, const char *what, struct str why)
{
    struct err err;

    if (why.n > 0)
        err_set(&err, code, "%s %s: %.*s", what, f->target, STR_ARG(why));
    else
        err_set(&err, code, "%s %s", what, f->target);
    err.cause = io_failure_cause(f->codec ? &f->codec->io : &f->io);
    fail(f, &err);
}

static void fail_at_limit(struct fetch *f)
{
    struct err err;

    err_set(&err, ERR_LIMIT, "the answer is too long from %s: the limit is %zu bytes", f->target,
            f->r.answer_max);
    fail(f, &err);
}

static void succeed(struct fetch *f)
{
    struct fetch_answer a = {.status = f->stream->in_head.status,
                             .head = &f->stream->in_head,
                             .body = buf_str(&f->body),
                             .trailers = f->stream->in_trailers,
                             .trailer_count = f->stream->in_trailer_count,
                             .peer_uri = f->peer_uri,
                             .at = f->at};

    if (f->http1.upgraded) {
        http1_take_io(&f->http1, &f->io, &f->task, FETCH_IO_SHIFT, &f->first);
        a.io = &f->io;
        a.first = &f->first;
    }
    f->done(f->arg, &a, NULL);
    finish(f);
}

/* Exchange */

static void on_no_stream(void *owner, struct stream *s)
{
    (void)owner; /* a client gets none */
    (void)s;
}

static void on_http_idle(void *owner)
{
    (void)owner; /* one exchange only */
}

static void on_http_end(void *owner)
{
    struct fetch *f = owner;

    task_wake(&f->task, FETCH_END);
}

static const struct codec_owner_ops http_ops = {
    .on_stream = on_no_stream, .on_idle = on_http_idle, .on_end = on_http_end};

/* As much of the body as there is room for. */
static void send_body(struct fetch *f)
{
    struct str body = f->r.body;
    struct bytes some;

    while (f->sent < body.n && f->stream->reset == STREAM_RESET_NONE) {
        size_t n = MIN(body.n - f->sent, stream_room(f->stream));

        if (n == 0)
            return;
        bytes_init(&some);
        bytes_append(&some, str_sub(body, f->sent, n));
        f->sent += n;
        stream_send_data(f->stream, &some, f->sent == body.n);
    }
}

static void send_request(struct fetch *f)
{
    struct fetch_request *r = &f->r;
    struct http_head h;
    struct str given;

    http_head_init(&h, &f->arena, true);
    h.method = r->method;
    h.path = r->path;
    h.authority = r->host;
    if (r->server.proxy.name && !r->tls) {
        h.path = arena_printf(&f->arena, "http://%.*s%.*s", STR_ARG(r->host), STR_ARG(r->path));
        if (r->server.proxy.authorization.n > 0)
            http_add(&h, STR("proxy-authorization"), r->server.proxy.authorization);
    }
    for (size_t i = 0; i < r->field_count; i++)
        http_add(&h, r->fields[i].name, r->fields[i].value);
    if (!http_get(&h, STR("user-agent"), &given)) /* some servers refuse who has no name (RFC 8555 6.1) */
        http_add(&h, STR("user-agent"), STR("weft/" WEFT_VERSION));
    if (r->content_type.n > 0)
        http_add(&h, STR("content-type"), r->content_type);
    if (r->upgrade)
        h.upgrade = str_from(r->upgrade);
    if (r->body.n > 0) {
        h.framing = HTTP_BODY_LENGTH;
        h.content_length = r->body.n;
    }
    stream_send_head(f->stream, &h, r->body.n == 0);
    send_body(f);
}

/* What TLS agreed on; without that the caller knows. */
static bool is_http2(const struct fetch *f)
{
    struct str alpn = f->io.tls ? tls_alpn(f->io.tls) : STR_NONE;

    return alpn.n > 0 ? str_eq(alpn, STR("h2")) : f->r.http2;
}

static bool has_control_character(const struct fetch_request *r)
{
    bool is_clean = http_is_value(r->path) && http_is_value(r->host);

    for (size_t i = 0; is_clean && i < r->field_count; i++)
        is_clean = http_is_value(r->fields[i].name) && http_is_value(r->fields[i].value);
    return !is_clean;
}

static void speak(struct fetch *f)
{
    if (has_control_character(&f->r)) {
        fail_text(f, ERR_INVALID, "no request is sent to",
                  STR("its path or a header has a control character"));
        return;
    }
    f->state = FETCH_EXCHANGE;
    if (f->r.server.agent_socket && f->deadline_ms)
        timer_set(&f->timer, f->deadline_ms);
    if (f->r.is_sent)
        *f->r.is_sent = true;
    if (is_http2(f)) {
        f->codec = http2_codec(http2_client_new(f->loop, &f->io, 1, &http_ops, f));
    } else {
        http1_client_init(&f->http1, f->loop, &f->io, &http_ops, f);
        f->http1.allow_upgrade = f->r.upgrade != NULL;
        f->codec = &f->http1.codec;
    }
    f->stream = codec_open(f->codec, &f->task, 0);
    send_request(f);
}

static bool is_redirect(const struct http_head *h)
{
    return h->status == 301 || h->status == 302 || h->status == 303 || h->status == 307 || h->status == 308;
}

/* Who answers for a place is the caller's to say, and so is who is asked. */
static void refuse_redirect(struct fetch *f)
{
    struct str to = STR("another place");
    struct err err;

    (void)http_get(&f->stream->in_head, STR("location"), &to); /* it may be left out */
    (void)err_set(&err, ERR_INVALID, "%s redirects to %.*s, which is not followed", f->target, STR_ARG(to));
    fail(f, &err);
}

/* False: it is over. */
static bool collect(struct fetch *f)
{
    struct stream *s = f->stream;

    while (s->in.n > 0) {
        struct str part = bytes_front(&s->in);

        if (f->r.on_data) {
            f->r.on_data(f->arg, part);
            if (f->state == FETCH_OVER) /* cancelled inside */
                return false;
        } else if (part.n > f->r.answer_max - f->body.n) {
            fail_at_limit(f);
            return false;
        } else {
            buf_add(&f->body, part);
        }
        bytes_drop(&s->in, part.n);
    }
    bytes_done(&s->in);
    stream_consumed(s);
    return true;
}

/* A Unix socket reports a reset only if its peer has closed with unread data. */
static bool is_left_unread(const struct io *io)
{
    return io->bytes_in == 0 && (io->error == ECONNRESET || io->write_error == EPIPE);
}

static void exchange_step(struct fetch *f, unsigned notes)
{
    struct stream *s = f->stream;

    if (s->in_has_head && is_redirect(&s->in_head) && !f->r.takes_redirects) {
        refuse_redirect(f);
        return;
    }
    if (s->in_has_head && s->in.n > 0 && !collect(f))
        return;
    if (s->in_ended) { /* whatever became of the rest */
        succeed(f);
    } else if (io_was_refused(&f->codec->io)) {
        fail_text(f, ERR_DENIED, "no secure connection to", io_failure(&f->codec->io));
    } else if (s->reset == STREAM_RESET_PROTOCOL) {
        fail_text(f, ERR_IO, "no valid HTTP answer from", str_from(f->codec->failure));
    } else if (s->reset == STREAM_RESET_PEER) {
        fail_text(f, ERR_IO, "the request was reset before the answer was complete, by", STR(""));
    } else if (s->reset != STREAM_RESET_NONE || (notes & FETCH_END)) {
        if (f->r.is_unread)
            *f->r.is_unread = f->r.server.unix_path && is_left_unread(&f->codec->io);
        fail_text(f, ERR_IO, "the connection broke before the answer was complete, to", io_failure(&f->codec->io));
    } else {
        send_body(f);
    }
}

/* Connecting */

static void shake(struct fetch *f)
{
    switch (io_handshake(&f->io)) {
    case IO_OK:
        f->peer_uri = arena_str(&f->arena, tls_peer_uri(f->io.tls));
        speak(f);
        break;
    case IO_AGAIN:
        break;
    case IO_EOF:
    case IO_FAILED:
        /* A peer that closes without a word, as a balancer without a backend, has refused nothing. */
        fail_text(f, f->io.bytes_in == 0 && (f->io.eof_in || f->io.error) ? ERR_IO : ERR_DENIED,
                  "no secure connection to", io_failure(&f->io));
        break;
    }
}

static void start_tls(struct fetch *f)
{
    struct err err;
    struct tls *tls = tls_new(f->r.tls, f->r.sni, STR(""), &err);

    if (!tls) {
        err_wrap(&err, "cannot start TLS to %s", f->target);
        fail(f, &err);
        return;
    }
    if (f->r.expect_uris.n > 0)
        tls_expect(tls, f->r.expect_uris);
    io_start_tls(&f->io, tls, NULL);
    f->state = FETCH_HANDSHAKE;
    shake(f);
}

static void refuse_tunnel(struct fetch *f, unsigned status)
{
    struct str why = arena_printf(&f->arena, "the proxy answered CONNECT with status %u%s", status,
                                  status == 407 ? "; check the user and password in HTTPS_PROXY" : "");

    fail_text(f, ERR_IO, "no tunnel to", why);
}

/* The length of the head that `text` begins with, or 0 if it is incomplete. */
static size_t head_length(struct str text)
{
    size_t at;

    if (str_find(text, STR("\n\r\n"), &at))
        return at + 3;
    return str_find(text, STR("\n\n"), &at) ? at + 2 : 0;
}

/* The status of the response that `head` is, or 0. Its fields mean nothing (RFC 9110, 9.3.6). */
static unsigned tunnel_status(struct str head)
{
    uint64_t status;

    if (!str_starts(head, STR("HTTP/1.")) ||
        !str_uint(str_sub(head, strlen("HTTP/1.1 "), 3), 100, 599, &status))
        return 0;
    return (unsigned)status;
}

static void await_tunnel(struct fetch *f)
{
    enum io_step step = IO_OK;
    struct str text = STR_NONE;
    unsigned status;
    size_t n;

    while (step == IO_OK && f->first.n < LIMIT_HEAD_BYTES)
        step = io_read(&f->io, &f->first, LIMIT_HEAD_BYTES - f->first.n, &n);
    if (f->first.n > 0)
        text = bytes_flat(&f->first, MIN(f->first.n, LIMIT_HEAD_BYTES));
    n = head_length(text);
    if (n == 0 && step == IO_AGAIN)
        return;
    status = tunnel_status(str_sub(text, 0, n));
    bytes_done(&f->first); /* a TLS server does not speak first */
    if (status == 0)
        fail_text(f, ERR_IO, "no tunnel to", STR("the proxy sent no valid response to CONNECT"));
    else if (status / 100 != 2)
        refuse_tunnel(f, status);
    else
        start_tls(f);
}

static void request_tunnel(struct fetch *f)
{
    const struct fetch_server *s = &f->r.server;

    f->state = FETCH_TUNNEL;
    /* A failure shows when the response is read. */
    (void)io_write_str(&f->io, forward_proxy_connect(&s->proxy, str_from(s->name), &f->arena));
    await_tunnel(f);
}

static void connected(struct fetch *f)
{
    if (!f->r.tls)
        speak(f);
    else if (f->r.server.proxy.name)
        request_tunnel(f);
    else
        start_tls(f);
}

static void on_agent(void *arg, const struct fetch_answer *answer, const struct err *err)
{
    struct fetch *f = arg;

    f->agent = NULL;
    if (err || !answer->io) {
        fail(f, &f->early);
        return;
    }
    io_move(&f->io, answer->io, &f->task, FETCH_IO_SHIFT);
    connected(f);
}

static void ask_agent(struct fetch *f)
{
    const struct fetch_server *s = &f->r.server;
    const struct fetch_request r = {
        .server = {.unix_path = s->agent_socket},
        .path = arena_printf(&f->arena, "/tunnel?to=%s", s->proxy.name ? s->proxy.name : s->name),
        .upgrade = FETCH_TUNNEL_PROTOCOL,
        .answer_max = LIMIT_HEAD_BYTES};

    if (f->lookup)
        resolver_cancel(f->lookup);
    if (f->dial)
        dial_cancel(f->dial);
    f->lookup = NULL;
    f->dial = NULL;
    io_close(&f->io);
    bytes_done(&f->first);
    if (f->deadline_ms)
        timer_set(&f->timer, f->deadline_ms);
    f->state = FETCH_AGENT;
    f->agent = fetch_start(f->loop, &r, on_agent, f);
    f->r.server.agent_socket = NULL;
}

const char *fetch_agent_socket(void)
{
    const char *path = getenv("WEFT_AGENT_SOCKET");

    path = path && *path ? path : "/run/weft/agent.sock";
    return access(path, F_OK) == 0 ? path : NULL;
}

/* The error is that of a lookup or a connection, which may be those of the proxy. */
static void fail_to_reach(struct fetch *f, const struct err *err)
{
    if (f->r.server.proxy.name)
        fail_text(f, err->code, "no connection to", str_from(err->text));
    else
        fail(f, err);
}

static void dialled(void *arg, int fd, const struct addr *to, const struct err *err)
{
    struct fetch *f = arg;

    f->dial = NULL;
    f->at = *to;
    if (!f->r.server.proxy.name)
        (void)addr_format(to, f->target);
    if (err) {
        fail_to_reach(f, err);
        return;
    }
    if (f->r.connect_ms && f->deadline_ms)
        timer_set(&f->timer, f->deadline_ms);
    io_init(&f->io, &f->task, FETCH_IO_SHIFT, fd);
    connected(f);
}

static void dial(struct fetch *f, const struct addr *addrs, size_t count)
{
    f->state = FETCH_CONNECT;
    f->dial = dial_start(f->loop, addrs, count, f->r.server.mark, dialled, f);
}

/* A proxy resolves the name itself, so only an address in the URL can be checked then. */
static bool may_dial(const struct fetch_server *s, const struct addr *a)
{
    struct addr literal;

    if (!s->may_ask)
        return true;
    if (!s->proxy.name)
        return s->may_ask(a);
    if (!addr_parse(str_from(s->name), &literal))
        return true;
    addr_fold(&literal);
    return s->may_ask(&literal);
}

/* If any of the addresses are in the mesh, keep only those. Returns how many addresses are left. */
static size_t prefer_mesh(struct fetch *f, struct addr *addrs, size_t count)
{
    size_t kept = 0;

    for (size_t i = 0; f->r.server.is_in_mesh && i < count; i++) {
        if (f->r.server.is_in_mesh(f->arg, &addrs[i]))
            addrs[kept++] = addrs[i];
    }
    if (kept == 0)
        return count;
    f->r.server.mark = 0;
    return kept;
}

static void looked_up(void *arg, const struct resolver_answer *answer, const struct err *err)
{
    struct fetch *f = arg;

    struct addr addrs[DIAL_ADDRS_MAX];
    struct err closed;
    size_t count = 0;

    f->lookup = NULL;
    if (err) {
        fail_to_reach(f, err);
        return;
    }
    for (size_t i = 0; i < answer->count && count < COUNT(addrs); i++) {
        if (may_dial(&f->r.server, &answer->addrs[i]))
            addrs[count++] = answer->addrs[i];
    }
    if (count > 0) {
        dial(f, addrs, prefer_mesh(f, addrs, count));
        return;
    }
    (void)err_set(&closed, ERR_DENIED, "%s has no address that may be asked", f->r.server.name);
    fail(f, &closed);
}

static void look_up(struct fetch *f)
{
    const struct fetch_server *s = &f->r.server;
    struct resolver *r = s->resolver;

    if (!r)
        r = f->resolver = resolver_new(f->loop, NULL, f->r.server.mark);
    f->lookup = resolver_find(r, s->proxy.name ? s->proxy.name : s->name, looked_up, f);
}

static void fetch_run(struct task *t, unsigned notes)
{
    struct fetch *f = CONTAINER(t, struct fetch, task);

    if (f->failed_early) {
        fail(f, &f->early);
        return;
    }
    if (notes & FETCH_TIMER) {
        fail_text(f, ERR_IO, f->state == FETCH_LOOKUP ? "no nameserver answered in time for" : "no answer in time from", STR(""));
        return;
    }
    switch (f->state) {
    case FETCH_LOOKUP:
    case FETCH_AGENT:
        break;
    case FETCH_CONNECT:
        if (!f->dial) /* a Unix socket is connected from the start */
            connected(f);
        break;
    case FETCH_TUNNEL:
        await_tunnel(f);
        break;
    case FETCH_HANDSHAKE:
        shake(f);
        break;
    case FETCH_EXCHANGE:
        exchange_step(f, notes);
        break;
    case FETCH_OVER:
        break;
    }
}

/* A Unix connect never waits: it succeeds, fails, or the backlog is full. */
static void connect_unix(struct fetch *f)
{
    struct sockaddr_un sa = {.sun_family = AF_UNIX};
    const char *path = f->r.server.unix_path;
    size_t n = strlen(path);
    int fd;

    f->state = FETCH_CONNECT;
    if (n >= sizeof(sa.sun_path)) {
        f->failed_early = true;
        err_set(&f->early, ERR_INVALID, "socket path is longer than %zu bytes: %s",
                sizeof(sa.sun_path) - 1, path);
        return;
    }
    memcpy(sa.sun_path, path, n);
    fd = socket(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    if (fd < 0 || connect(fd, (struct sockaddr *)&sa, sizeof(sa)) < 0) {
        f->failed_early = true;
        err_errno(&f->early,
                  errno == ENOENT || errno == ECONNREFUSED ? ERR_MISSING
                  : errno == EACCES                        ? ERR_DENIED
                                                           : ERR_IO,
                  "cannot connect to %s", path);
        if (fd >= 0)
            close(fd);
        return;
    }
    io_init(&f->io, &f->task, FETCH_IO_SHIFT, fd);
}

static void copy_request(struct fetch *f, const struct fetch_request *r)
{
    struct arena *a = &f->arena;
    struct http_field *fields = ARENA_ARRAY(a, r->field_count + 1, struct http_field);
    const struct fetch_server *at = &r->server;

    f->r = *r;
    f->r.server.unix_path = at->unix_path ? arena_str(a, str_from(at->unix_path)).p : NULL;
    f->r.server.name = at->name ? arena_str(a, str_from(at->name)).p : NULL;
    f->r.server.agent_socket =
        at->agent_socket && at->name ? arena_str(a, str_from(at->agent_socket)).p : NULL;
    f->r.server.proxy.name = at->proxy.name ? arena_str(a, str_from(at->proxy.name)).p : NULL;
    f->r.server.proxy.authorization = arena_str(a, at->proxy.authorization);
    f->r.upgrade = r->upgrade ? arena_str(a, str_from(r->upgrade)).p : NULL;
    f->r.sni = arena_str(a, r->sni);
    f->r.expect_uris = arena_str(a, r->expect_uris);
    f->r.method = r->method.n > 0 ? arena_str(a, r->method) : STR("GET");
    f->r.path = r->path.n > 0 ? arena_str(a, r->path) : STR("/");
    f->r.host = r->host.n > 0 ? arena_str(a, r->host) : STR("localhost");
    f->r.body = arena_str(a, r->body);
    f->r.content_type = arena_str(a, r->content_type);
    for (size_t i = 0; i < r->field_count; i++)
        fields[i] =
            (struct http_field){arena_str(a, r->fields[i].name), arena_str(a, r->fields[i].value)};
    f->r.fields = fields;
    if (r->tls)
        f->r.tls = tls_context_ref(r->tls);
    (void)snprintf(f->target, sizeof(f->target), "%s", at->unix_path ? at->unix_path : at->name ? at->name : "");
    if (at->addr_count > 0)
        (void)addr_format(at->addrs, f->target);
    if (at->name && at->proxy.name)
        (void)snprintf(f->target, sizeof(f->target), "%s through the proxy %s", at->name,
                       at->proxy.name);
}

struct fetch *fetch_start(struct loop *l, const struct fetch_request *r, fetch_fn *done, void *arg)
{
    struct fetch *f = MEM_NEW(struct fetch);

    f->loop = l;
    f->done = done;
    f->arg = arg;
    arena_init(&f->arena);
    bytes_init(&f->first);
    buf_init(&f->body, r->answer_max);
    task_init(&f->task, l, fetch_run);
    timer_init(&f->timer, &f->task, FETCH_TIMER);
    copy_request(f, r);
    if (r->timeout_ms > 0) {
        f->deadline_ms = loop_now_ms(l) + r->timeout_ms;
        timer_in(&f->timer, r->connect_ms ? r->connect_ms : r->timeout_ms / (f->r.server.agent_socket ? 2 : 1));
    }
    if (f->r.server.unix_path)
        connect_unix(f);
    else if (f->r.server.name)
        look_up(f);
    else
        dial(f, r->server.addrs, r->server.addr_count);
    f->r.server.addrs = NULL; /* the caller's */
    task_wake(&f->task, FETCH_START);
    return f;
}

void fetch_cancel(struct fetch *f)
{
    finish(f);
}

/* Blocking */

struct wait {
    void (*on_head)(const struct http_head *answer);
    struct loop *loop;
    unsigned *status;
    struct buf *body;
    struct err *err;
    int result;
};

static void wait_done(void *arg, const struct fetch_answer *answer, const struct err *err)
{
    struct wait *w = arg;

    loop_stop(w->loop);
    if (err) {
        *w->err = *err;
        w->result = -1;
        return;
    }
    if (w->on_head)
        w->on_head(answer->head);
    *w->status = answer->status;
    buf_add(w->body, answer->body);
}

int fetch_wait(const struct fetch_request *r, unsigned *status, struct buf *body, struct err *err)
{
    struct wait w = {.status = status, .body = body, .err = err, .on_head = r->on_head};
    struct fetch_request bounded = *r;
    bool is_unread = false;

    w.loop = loop_new(err);
    if (!w.loop)
        return -1;
    bounded.answer_max = body->max - body->n;
    bounded.is_unread = &is_unread;
    for (int tries = 0; tries == 0 || (tries == 1 && is_unread); tries++) {
        w.result = 0;
        fetch_start(w.loop, &bounded, wait_done, &w);
        loop_run(w.loop);
    }
    loop_free(w.loop);
    return w.result;
}
