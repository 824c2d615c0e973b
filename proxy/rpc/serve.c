/* Listener, connections, requests. A connection's task hears its io while TLS shakes hands, then
 * its one stream at a time; the handler is called from that task, never from inside the codec.
 */
#include "proxy/rpc/serve.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <netinet/in.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <unistd.h>

#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/format/node.h"
#include "mesh/os/file.h"
#include "mesh/os/inherit.h"
#include "mesh/os/port_bind.h"
#include "mesh/os/unix_socket.h"
#include "proxy/rpc/response_record.h"
#include "proxy/rpc/response_warning.h"
#include "proxy/wire/http2.h"
#include "proxy/wire/http_problem.h"
#include "proxy/wire/proxy_header.h"
#include "proxy/wire/tls.h"

#define ACCEPTS_PER_TURN    64
#define BACKLOG             512
#define CONNECTIONS_DEFAULT 1024u
#define ACCEPT_RETRY_MS     100   /* out of descriptors: look again */
/* Limit (Servers): Time to receive a request of the API. If exceeded: The connection is closed. */
#define REQUEST_MS          60000

enum { ACCEPT_READY = 1, ACCEPT_AGAIN = 2 };
enum {
    CONN_IO_SHIFT = STREAM_NOTE_BITS,
    CONN_TIMER = 1 << (STREAM_NOTE_BITS + IO_NOTE_BITS),
    CONN_END = 2 << (STREAM_NOTE_BITS + IO_NOTE_BITS),
};

struct conn;

struct request {
    struct serve_request r; /* first: what handlers hold */
    struct conn *conn;
    struct stream *stream;
    struct http_head answer;
    struct buf body;
    size_t body_max;
    const struct node *warnings; /* in the arena of `answer`; NULL: none */
    enum warning_form warning_form;
    bool handled; /* the handler has it */
    bool begun;
    bool over; /* answered, or gone; on the reap list */
    struct reap reap;
};

/* A request without a connection and a stream. */
struct relayed {
    struct request request; /* first: it is freed as such */
    struct loop *loop;
    struct arena arena;
    serve_relay_fn *fn;
    void *arg;
};

struct conn {
    struct serve *serve;
    struct conn *next, *prev;
    struct task task;
    struct timer timer; /* handshake, then the request that is arriving */
    struct io io;       /* before http */
    struct bytes first; /* read in search of a PROXY header */
    struct http1 http;
    struct codec *codec; /* that of `http`, or an HTTP/2 codec; NULL during the handshake */
    struct addr peer, local;
    int64_t uid, gid, pid;
    struct serve_peer local_peer;
    bool is_held; /* by `identify` */
    struct request *request;
    struct reap reap;
};

struct serve {
    struct loop *loop;
    struct serve_options o;
    struct str server_name;
    struct tls_context *tls;
    struct task task;
    struct watch watch;
    struct timer timer;
    struct conn *conns;
    size_t conn_count;
    struct reap reap;
};

/* Requests */

static struct request *request_of(struct serve_request *r)
{
    return CONTAINER(r, struct request, r);
}

static void request_reap(struct reap *reap)
{
    struct request *q = CONTAINER(reap, struct request, reap);

    buf_done(&q->body);
    mem_free(q);
}

static struct relayed *relayed_of(struct request *q)
{
    return CONTAINER(q, struct relayed, request);
}

static void relayed_reap(struct reap *reap)
{
    arena_done(&relayed_of(CONTAINER(reap, struct request, reap))->arena);
    request_reap(reap);
}

/* The caller's pointer stays good until the end of the turn. */
static void request_drop(struct request *q)
{
    q->over = true;
    if (!q->conn) {
        loop_reap(relayed_of(q)->loop, &q->reap, relayed_reap);
        return;
    }
    stream_release(q->stream);
    q->stream = NULL;
    if (q->conn->request == q)
        q->conn->request = NULL;
    loop_reap(q->conn->serve->loop, &q->reap, request_reap);
}

static void request_gone(struct request *q)
{
    void (*tell)(struct serve_request *) = q->handled ? q->r.on_gone : NULL;

    if (q->over)
        return;
    q->r.on_gone = NULL;
    q->over = true; /* an answer from inside the call goes nowhere */
    if (tell)
        tell(&q->r);
    request_drop(q);
}

/* With the time: a host whose clock is wrong learns of it from any answer. */
static void send_head(struct request *q, bool is_end)
{
    char date[HTTP_DATE_MAX];

    http_set(&q->answer, STR("date"), http_date(loop_wall_ms(q->conn->serve->loop), date));
    q->answer.keep_alive &= q->stream->in_ended; /* nobody reads the rest of the request */
    stream_send_head(q->stream, &q->answer, is_end);
}

static struct str add_warnings(struct request *q, struct str body)
{
    struct str type;
    const bool is_json =
        http_get(&q->answer, STR("content-type"), &type) && str_contains(type, "json");
    struct buf out;

    buf_init(&out, SIZE_MAX);
    response_warning_add(body, is_json, q->warnings, q->warning_form, &out);
    body = arena_str(q->answer.arena, buf_str(&out));
    buf_done(&out);
    return body;
}

static void answer(struct request *q, unsigned status, const char *content_type, struct str body)
{
    struct bytes out;

    if (q->over || q->begun)
        return;
    if (content_type)
        http_add(&q->answer, STR("content-type"), str_from(content_type));
    if (q->warnings && status < 300)
        body = add_warnings(q, body);
    q->answer.status = status;
    q->answer.framing = HTTP_BODY_LENGTH;
    q->answer.content_length = body.n;
    response_record(&q->r, &q->answer, body);
    if (q->conn)
        send_head(q, body.n == 0);
    else
        relayed_of(q)->fn(relayed_of(q)->arg, &q->answer, body);
    if (q->conn && body.n > 0) {
        bytes_init(&out);
        bytes_append(&out, body);
        stream_send_data(q->stream, &out, true);
    }
    request_drop(q);
}

static void answer_error(struct request *q, unsigned status)
{
    struct buf text;

    buf_init(&text, 4096);
    http_problem_write(status, &text);
    answer(q, status, HTTP_PROBLEM_TYPE, buf_str(&text));
    buf_done(&text);
}

static void fill_peer(struct serve_request *r, struct conn *c, const struct tls *tls)
{
    r->peer = c->peer;
    r->local = c->local;
    r->uid = c->uid;
    r->gid = c->gid;
    r->pid = c->pid;
    r->local_peer = c->uid >= 0 ? &c->local_peer : NULL;
    r->owner = c->serve->o.owner;
    if (tls) {
        r->peer_uri = tls_peer_uri(tls);
        r->peer_fingerprint = tls_peer_fingerprint(tls);
        r->peer_not_after_ms = tls_peer_not_after_ms(tls);
    }
}

static void fill_in(struct request *q)
{
    const struct http_head *h = &q->stream->in_head;
    struct serve_request *r = &q->r;

    r->head = h;
    r->method = h->method;
    r->path = http_path_only(h->path);
    r->query = str_sub(h->path, r->path.n + 1, h->path.n);
    fill_peer(r, q->conn, q->conn->http.codec.io.tls);
}

static void request_new(void *owner, struct stream *s)
{
    struct conn *c = owner;
    struct request *q = MEM_NEW(struct request);

    q->conn = c;
    q->stream = s;
    c->request = q;
    q->body_max = c->serve->o.body_max;
    http_head_init(&q->answer, &s->arena, false);
    if (c->serve->server_name.n > 0)
        http_add(&q->answer, STR("server"), c->serve->server_name);
    stream_own(s, &c->task, 0);
    timer_in(&c->timer, REQUEST_MS);
}

/* The head was seen: how much body, and is it welcome? False: answered. */
static bool admit(struct request *q)
{
    struct serve_options *o = &q->conn->serve->o;
    const struct http_head *h = &q->stream->in_head;
    struct http_head go_on;

    fill_in(q);
    if (o->body_limit)
        o->body_limit(&q->r, &q->body_max);
    buf_init(&q->body, q->body_max);
    if (h->framing == HTTP_BODY_LENGTH && h->content_length > q->body_max) {
        answer_error(q, 413);
        return false;
    }
    if (h->expect_continue && h->framing != HTTP_BODY_NONE) {
        http_head_init(&go_on, &q->stream->arena, false);
        go_on.status = 100;
        stream_send_head(q->stream, &go_on, true);
    }
    return true;
}

static bool collect(struct request *q)
{
    struct stream *s = q->stream;

    while (s->in.n > 0) {
        struct str part = bytes_front(&s->in);

        if (part.n > q->body_max - q->body.n) {
            answer_error(q, 413);
            return false;
        }
        buf_add(&q->body, part);
        bytes_drop(&s->in, part.n);
    }
    bytes_done(&s->in);
    stream_consumed(s);
    return true;
}

static void request_step(struct request *q, unsigned notes)
{
    if ((notes & STREAM_NOTE_RESET) || q->stream->reset != STREAM_RESET_NONE) {
        request_gone(q);
        return;
    }
    if (q->handled)
        return;
    if (!q->r.head && !admit(q))
        return;
    if (!collect(q) || !q->stream->in_ended)
        return;
    timer_stop(&q->conn->timer);
    q->r.body = buf_str(&q->body);
    q->handled = true;
    q->conn->serve->o.handle(&q->r);
}

/* Connections */

static void accept_more(struct serve *s);

static void conn_reap(struct reap *reap)
{
    mem_free(CONTAINER(reap, struct conn, reap));
}

static void conn_close(struct conn *c)
{
    struct serve *s = c->serve;

    if (c->request)
        request_gone(c->request);
    if (c->local_peer.on_close)
        c->local_peer.on_close(&c->local_peer);
    if (c->codec)
        codec_close(c->codec);
    io_close(&c->io);
    bytes_done(&c->first);
    timer_stop(&c->timer);
    task_forget(&c->task);
    if (c->prev)
        c->prev->next = c->next;
    else
        s->conns = c->next;
    if (c->next)
        c->next->prev = c->prev;
    s->conn_count--;
    loop_reap(s->loop, &c->reap, conn_reap);
}

static void on_http_idle(void *owner)
{
    (void)owner; /* the codec's own idle limit is enough */
}

static void on_http_end(void *owner)
{
    struct conn *c = owner;

    task_wake(&c->task, CONN_END);
}

static const struct codec_owner_ops http_ops = {
    .on_stream = request_new, .on_idle = on_http_idle, .on_end = on_http_end};

static void on_http2_stream(void *owner, struct stream *stream)
{
    struct conn *c = owner;
    struct serve_request who = {0};

    fill_peer(&who, c, stream->codec->io.tls);
    c->serve->o.on_stream(&who, stream);
}

static const struct codec_owner_ops http2_ops = {
    .on_stream = on_http2_stream, .on_idle = on_http_idle, .on_end = on_http_end};

static void conn_speak(struct conn *c)
{
    timer_stop(&c->timer);
    if (c->serve->o.on_stream && c->uid >= 0) {
        c->codec = http2_codec(http2_local_server_new(c->serve->loop, &c->io, &http2_ops, c));
        return;
    }
    if (c->serve->o.on_stream) {
        c->codec = http2_codec(http2_server_new(c->serve->loop, &c->io, NULL, NULL, &http2_ops, c));
        return;
    }
    c->codec = &c->http.codec;
    http1_server_init(&c->http, c->serve->loop, &c->io, &c->first, &http_ops, c);
    c->http.codec.server_name = c->serve->server_name;
    c->http.sends_problems = true;
    if (c->serve->o.idle_ms) {
        c->http.codec.idle_ms_max = c->serve->o.idle_ms;
        timer_in(&c->http.timer, c->http.codec.idle_ms_max); /* its first idling has begun with another */
    }
}

static void conn_give_away(struct conn *c)
{
    struct serve_request who = {0};

    fill_peer(&who, c, c->io.tls);
    c->serve->o.on_http2(&who, &c->io);
    conn_close(c);
}

/* What cannot be a header is left to HTTP. */
static enum io_step skip_proxy_header(struct conn *c)
{
    enum proxy_header_verdict verdict = PROXY_HEADER_MORE;
    uint8_t text[PROXY_HEADER_MAX];
    struct addr from, to;
    size_t n, used = 0;

    while (verdict == PROXY_HEADER_MORE && c->first.n < sizeof(text)) {
        const enum io_step step = io_read(&c->io, &c->first, sizeof(text) - c->first.n, &n);

        if (step != IO_OK)
            return step;
        n = bytes_copy_out(&c->first, 0, text, sizeof(text));
        verdict = proxy_header_parse(text, n, &used, &from, &to);
    }
    if (verdict == PROXY_HEADER_WHOLE)
        bytes_drop(&c->first, used);
    return IO_OK;
}

/* Reads what comes before HTTP. */
static enum io_step conn_prepare(struct conn *c)
{
    return c->io.tls ? io_handshake(&c->io) : skip_proxy_header(c);
}

static void conn_run(struct task *t, unsigned notes)
{
    struct conn *c = CONTAINER(t, struct conn, task);
    struct serve *s = c->serve;

    if (c->is_held)
        return;
    if (!c->codec) {
        enum io_step step = (notes & CONN_TIMER) ? IO_FAILED : conn_prepare(c);

        if (step == IO_OK && s->o.on_http2 && str_eq(tls_alpn(c->io.tls), STR("h2")))
            conn_give_away(c);
        else if (step == IO_OK)
            conn_speak(c);
        else if (step != IO_AGAIN)
            conn_close(c);
    } else {
        if (c->request)
            request_step(c->request, notes);
        if (notes & (CONN_END | CONN_TIMER))
            conn_close(c);
    }
    accept_more(s);
}

static void peer_of(struct conn *c, int fd, const struct sockaddr_storage *sa)
{
    struct ucred cred;
    struct err err;

    c->uid = c->gid = c->pid = -1;
    if (sa->ss_family != AF_UNIX) {
        struct sockaddr_storage local = {0};
        socklen_t size = sizeof(local);

        if (!addr_from_sockaddr((const struct sockaddr *)sa, &c->peer))
            c->peer.family = 0;
        if (getsockname(fd, (struct sockaddr *)&local, &size) ||
            !addr_from_sockaddr((const struct sockaddr *)&local, &c->local))
            c->local.family = 0;
        return;
    }
    if (unix_peer(fd, &cred, &err) == 0) {
        c->uid = (int64_t)cred.uid;
        c->gid = (int64_t)cred.gid;
        c->pid = (int64_t)cred.pid;
    }
}

/* The caller sets up `io`. */
static struct conn *conn_new(struct serve *s, int fd, const struct sockaddr_storage *sa)
{
    struct conn *c = MEM_NEW(struct conn);

    c->serve = s;
    bytes_init(&c->first);
    task_init(&c->task, s->loop, conn_run);
    timer_init(&c->timer, &c->task, CONN_TIMER);
    peer_of(c, fd, sa);
    c->next = s->conns;
    if (s->conns)
        s->conns->prev = c;
    s->conns = c;
    s->conn_count++;
    return c;
}

static bool exceeds_share(const struct conn *c)
{
    size_t limit = c->serve->o.connections_per_user, count = 0;

    for (const struct conn *other = c->serve->conns; limit && other; other = other->next)
        count += other->uid == c->uid;
    return count > limit;
}

static void conn_accept(struct serve *s, int fd, const struct sockaddr_storage *sa)
{
    struct conn *c = conn_new(s, fd, sa);
    struct err err;
    struct tls *tls;

    io_init(&c->io, &c->task, CONN_IO_SHIFT, fd);
    if (exceeds_share(c)) {
        conn_close(c);
        return;
    }
    if (s->tls) {
        tls = tls_new(s->tls, STR(""), STR(""), &err);
        if (!tls) {
            conn_close(c);
            return;
        }
        io_start_tls(&c->io, tls, NULL);
    } else if (!s->o.allows_proxy_header || !s->o.allows_proxy_header(s->o.owner)) {
        c->local_peer = (struct serve_peer){.loop = s->loop, .uid = (uint32_t)c->uid};
        c->is_held = c->uid >= 0 && s->o.identify && !s->o.identify(&c->local_peer);
        if (!c->is_held)
            conn_speak(c);
        return;
    }
    timer_in(&c->timer, LIMIT_HANDSHAKE_MS);
    task_wake(&c->task, (unsigned)IO_NOTE_READ << CONN_IO_SHIFT);
}

/* Listener */

static void accept_more(struct serve *s)
{
    if (s->watch.fd >= 0 && !s->timer.at_ms)
        watch_want(&s->watch, s->conn_count < s->o.connections_max, false);
}

static void serve_run(struct task *t, unsigned notes)
{
    struct serve *s = CONTAINER(t, struct serve, task);

    (void)notes; /* readable, or time to try again: the same */
    for (unsigned i = 0; i < ACCEPTS_PER_TURN && s->conn_count < s->o.connections_max; i++) {
        struct sockaddr_storage sa;
        socklen_t n = sizeof(sa);
        int fd;

        memset(&sa, 0, sizeof(sa));
        fd = accept4(s->watch.fd, (struct sockaddr *)&sa, &n, SOCK_NONBLOCK | SOCK_CLOEXEC);
        if (fd >= 0) {
            conn_accept(s, fd, &sa);
        } else if (errno == EMFILE || errno == ENFILE || errno == ENOBUFS || errno == ENOMEM) {
            watch_want(&s->watch, false, false);
            timer_in(&s->timer, ACCEPT_RETRY_MS);
            return;
        } else if (errno == EAGAIN) {
            break;
        } /* else: that one is gone already */
    }
    accept_more(s);
}

struct serve *serve_new(struct loop *l, int listen_fd, const struct serve_options *o,
                        struct err *err)
{
    struct serve *s;

    if (!o->handle && !o->on_stream) {
        err_set(err, ERR_INVALID, "a server needs a handler");
        return NULL;
    }
    s = MEM_NEW(struct serve);
    s->loop = l;
    s->o = *o;
    if (s->o.connections_max == 0)
        s->o.connections_max = CONNECTIONS_DEFAULT;
    s->server_name = str_from(o->server_name);
    task_init(&s->task, l, serve_run);
    timer_init(&s->timer, &s->task, ACCEPT_AGAIN);
    s->watch.fd = -1;
    if (listen_fd >= 0)
        watch_init(&s->watch, &s->task, listen_fd, ACCEPT_READY, 0);
    accept_more(s);
    return s;
}

void serve_set_listener(struct serve *s, int listen_fd)
{
    if (s->watch.fd >= 0)
        watch_close(&s->watch);
    s->watch.fd = -1;
    timer_stop(&s->timer);
    task_forget(&s->task);
    if (listen_fd >= 0)
        watch_init(&s->watch, &s->task, listen_fd, ACCEPT_READY, 0);
    accept_more(s);
}

void serve_drain(struct serve *s)
{
    serve_set_listener(s, -1);
    for (struct conn *c = s->conns; c; c = c->next) {
        if (c->codec)
            codec_drain(c->codec);
    }
}

void serve_adopt(struct serve *s, struct io *io)
{
    struct sockaddr_storage sa = {0};
    socklen_t n = sizeof(sa);
    struct conn *c;

    if (s->conn_count >= s->o.connections_max ||
        getpeername(io->watch.fd, (struct sockaddr *)&sa, &n))
        return;
    c = conn_new(s, io->watch.fd, &sa);
    io_move(&c->io, io, &c->task, CONN_IO_SHIFT);
    conn_speak(c);
    accept_more(s);
}

void serve_set_tls(struct serve *s, struct tls_context *tls)
{
    struct tls_context *old = s->tls;

    s->tls = tls ? tls_context_ref(tls) : NULL;
    if (old)
        tls_context_unref(old);
}

static void serve_reap(struct reap *reap)
{
    mem_free(CONTAINER(reap, struct serve, reap));
}

void serve_close_requests(struct serve *s,
                          bool (*must_end)(void *arg, const struct serve_request *r), void *arg)
{
    for (struct conn *c = s->conns, *next; c; c = next) {
        next = c->next;
        if (c->request && c->request->handled && must_end(arg, &c->request->r))
            conn_close(c);
    }
    accept_more(s);
}

void serve_free(struct serve *s)
{
    if (!s)
        return;
    if (s->watch.fd >= 0)
        watch_close(&s->watch);
    s->watch.fd = -1;
    timer_stop(&s->timer);
    task_forget(&s->task);
    while (s->conns)
        conn_close(s->conns);
    serve_set_tls(s, NULL);
    loop_reap(s->loop, &s->reap, serve_reap);
}

/* Listening sockets */

static int listen_tcp(const struct addr *at, bool shares_port, struct err *err)
{
    char text[ADDR_TEXT_MAX];
    int one = 1, zero = 0;
    int fd = socket(at->family == 6 ? AF_INET6 : AF_INET, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);

    addr_format(at, text);
    if (fd < 0)
        return err_errno(err, ERR_IO, "cannot listen on %s", text);
    if (at->family == 6 && addr_is_any(at)) /* IPv4 too, whatever net.ipv6.bindv6only says */
        (void)setsockopt(fd, IPPROTO_IPV6, IPV6_V6ONLY, &zero, sizeof(zero));
    if (shares_port)
        (void)setsockopt(fd, SOL_SOCKET, SO_REUSEPORT, &one, sizeof(one));
    if (setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &one, sizeof(one)) == 0 &&
        port_bind(fd, at) == 0 && listen(fd, BACKLOG) == 0) {
        if (shares_port) /* but not with sockets that come later */
            (void)setsockopt(fd, SOL_SOCKET, SO_REUSEPORT, &zero, sizeof(zero));
        return fd;
    }
    if (errno == EADDRINUSE)
        err_set(err, ERR_CONFLICT,
                "port %u is in use on this host (wanted %s): stop the program that has it (ss "
                "-ltnp 'sport = %u' "
                "names it) or choose another port",
                at->port, text, at->port);
    else
        err_errno(err, errno == EACCES ? ERR_DENIED : ERR_IO, "cannot listen on %s", text);
    close(fd);
    return -1;
}

int serve_listen_tcp(const struct addr *at, struct err *err)
{
    return listen_tcp(at, false, err);
}

int serve_inherit_tcp(struct inherit *in, const struct addr *at, struct err *err)
{
    const int fd = inherit_take(in, SOCK_STREAM, at);

    return fd >= 0 ? fd : listen_tcp(at, inherit_release_overlapping(in, at), err);
}

/* /run is empty after a boot, so the socket's folder is made when it is not there. Whatever the
 * umask: who may do what is told by the socket, and groups have to reach it. */
static int make_folder(const char *path, struct err *err)
{
    const char *slash = strrchr(path, '/');
    char folder[UNIX_NAME_MAX];

    if (!slash || slash == path)
        return 0;
    (void)snprintf(folder, sizeof(folder), "%.*s", (int)(slash - path), path);
    if (file_exists(folder))
        return 0;
    if (file_mkdirs(folder, 0755, err))
        return -1;
    return chmod(folder, 0755) ? err_errno(err, ERR_IO, "cannot open %s to others", folder) : 0;
}

int serve_listen_unix(const char *path, unsigned mode, struct err *err)
{
    struct str name = str_from(path);

    if (unix_remove_stale(name, err) || make_folder(path, err))
        return -1;
    return unix_listen(name, SOCK_STREAM | SOCK_NONBLOCK, (mode_t)mode, BACKLOG, err);
}

int serve_peer_groups(struct serve_peer *p, struct account_ids *out, struct err *err)
{
    return unix_peer_groups(CONTAINER(p, const struct conn, local_peer)->io.watch.fd, out, err);
}

void serve_peer_resume(struct serve_peer *p)
{
    struct conn *c = CONTAINER(p, struct conn, local_peer);

    c->is_held = false;
    conn_speak(c);
}

void serve_replace_field(const struct serve_request *r, struct str name, struct str value)
{
    struct request *q = request_of((struct serve_request *)(uintptr_t)r); /* the stream changes */

    http_set(&q->stream->in_head, name, value);
}

/* Answers */

void serve_answer(struct serve_request *r, unsigned status, const char *content_type,
                  struct str body)
{
    answer(request_of(r), status, content_type, body);
}

void serve_header(struct serve_request *r, const char *name, struct str value)
{
    struct request *q = request_of(r);

    if (!q->over && !q->begun)
        http_add(&q->answer, str_from(name), value);
}

void serve_warn(struct serve_request *r, const struct node *warnings, enum warning_form form)
{
    struct request *q = request_of(r);

    q->warnings = warnings && !q->over ? node_copy(q->answer.arena, warnings) : NULL;
    q->warning_form = form;
}

void serve_begin(struct serve_request *r, unsigned status, const char *content_type)
{
    struct request *q = request_of(r);

    if (q->over || q->begun)
        return;
    if (!q->conn) {
        answer(q, 501, NULL, STR_NONE);
        return;
    }
    q->begun = true;
    q->answer.status = status;
    q->answer.framing = HTTP_BODY_CHUNKED;
    if (content_type)
        http_add(&q->answer, STR("content-type"), str_from(content_type));
    send_head(q, false);
}

size_t serve_more(struct serve_request *r, struct str part)
{
    struct request *q = request_of(r);
    struct bytes out;

    if (q->over || !q->begun)
        return 0;
    response_record(r, &q->answer, part);
    bytes_init(&out);
    bytes_append(&out, part);
    stream_send_data(q->stream, &out, false);
    return io_pending(&q->conn->http.codec.io);
}

void serve_end(struct serve_request *r)
{
    struct request *q = request_of(r);
    struct bytes out;

    if (q->over || !q->begun)
        return;
    bytes_init(&out);
    stream_send_data(q->stream, &out, true);
    request_drop(q);
}

void serve_upgrade(struct serve_request *r, const char *protocol, struct io *to, struct task *task,
                   unsigned note_shift, struct bytes *first)
{
    struct request *q = request_of(r);
    struct conn *c = q->conn;

    if (!q->over && !q->begun && !http1_upgrade(&c->http, q->stream, str_from(protocol)))
        io_close(&c->http.codec.io); /* the new owner finds a dead io */
    http1_take_io(&c->http, to, task, note_shift, first);
    task_wake(task, (unsigned)IO_NOTE_READ << note_shift);
    if (!q->over)
        request_drop(q);
    task_wake(&c->task, CONN_END);
}

/* Relayed requests */

struct serve_request *serve_relayed_new(struct loop *l, serve_relay_fn *fn, void *arg,
                                        struct arena **arena)
{
    struct relayed *x = MEM_NEW(struct relayed);

    *x = (struct relayed){.request.handled = true, .loop = l, .fn = fn, .arg = arg};
    x->request.r.uid = x->request.r.gid = x->request.r.pid = -1;
    arena_init(&x->arena);
    http_head_init(&x->request.answer, &x->arena, false);
    *arena = &x->arena;
    return &x->request.r;
}

void serve_relayed_cancel(struct serve_request *r)
{
    request_gone(request_of(r));
}
