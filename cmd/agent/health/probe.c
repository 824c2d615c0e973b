#include "cmd/agent/health/probe.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/format/protobuf.h"
#include "mesh/os/dial.h"
#include "mesh/os/resolver.h"
#include "mesh/os/spawn.h"
#include "proxy/http/grpc.h"
#include "proxy/rpc/fetch.h"

#define FAILURE_MAX 300
#define ANSWER_MAX  1000 /* of a gRPC health response, which has a few bytes */
#define GRPC_HEAD   5
#define SERVING     1
#define OUTPUT_KEPT 4096u /* the end of what a program writes, or the beginning of a reply */
#define REPLY_SHOWN 40u
#define LOOP_STATUS 508u

enum { NOTE_TIMEOUT = 1, NOTE_EXIT = 2, NOTE_FAILED = 4, NOTE_OUTPUT = 8, NOTE_SOCKET = 16 };

struct probe {
    const struct health_check *check;
    struct backlog *backlog;
    struct loop *loop;
    struct task task;
    struct timer timer;
    struct reap reap;
    struct fetch *fetch; /* one of these four is under way */
    struct lookup *lookup;
    struct dial *dial;
    uint32_t mark;
    struct watch program; /* becomes readable when it ends; fd -1: none runs */
    pid_t pid;
    struct watch output; /* of the program; fd -1: it has ended */
    char tail[OUTPUT_KEPT];
    size_t tail_bytes;
    struct watch socket; /* of a TCP check that expects a reply; else fd -1 */
    size_t sent_bytes;
    unsigned status;
    bool is_answered, is_over;
    probe_fn *done;
    void *arg;
    char failure[FAILURE_MAX]; /* reported with NOTE_FAILED */
};

static void reaped(struct reap *r)
{
    mem_free(CONTAINER(r, struct probe, reap));
}

/* Kill the program and its process group. */
static void end_program(struct probe *p)
{
    if (p->program.fd < 0)
        return;
    spawn_kill(p->pid);
    watch_close(&p->program);
    if (p->output.fd >= 0)
        watch_close(&p->output);
}

void probe_cancel(struct probe *p)
{
    if (!p)
        return;
    assert(!p->is_over);
    p->is_over = true;
    if (p->fetch)
        fetch_cancel(p->fetch);
    if (p->lookup)
        resolver_cancel(p->lookup);
    if (p->dial)
        dial_cancel(p->dial);
    if (p->socket.fd >= 0)
        watch_close(&p->socket);
    end_program(p);
    timer_stop(&p->timer);
    task_forget(&p->task);
    loop_reap(p->loop, &p->reap, reaped);
}

enum probe_reply probe_reply(const struct probe *p)
{
    assert(p->is_over);
    if (p->is_answered)
        return PROBE_ANSWERED;
    return p->check->kind == CHECK_TCP && p->tail_bytes > 0 ? PROBE_DECLINED : PROBE_SILENT;
}

unsigned probe_status(const struct probe *p)
{
    assert(p->is_over);
    return p->status;
}

static void end_with_output(struct probe *p, const char *failure, struct str output)
{
    probe_fn *done = p->done;
    void *arg = p->arg;
    char text[FAILURE_MAX], said[FAILURE_MAX];

    str_fit(text, sizeof(text), str_from(failure)); /* NULL is empty */
    str_fit(said, sizeof(said), output);
    probe_cancel(p);
    done(arg, failure ? text : NULL, said);
}

static void end(struct probe *p, const char *failure)
{
    end_with_output(p, failure, STR_NONE);
}

/* ---- HTTP and gRPC ---- */

static struct fetch_server server_of(const struct health_check *c, const struct probe_tools *t)
{
    if (c->server.n)
        return (struct fetch_server){.name = c->server.p, .resolver = t->resolver, .mark = t->mark};
    return (struct fetch_server){.addrs = &c->at, .addr_count = 1, .mark = t->mark};
}

static const char *format_target(const struct health_check *c, char text[ADDR_TEXT_MAX])
{
    /* A text in an arena ends with a NUL. */
    return c->server.n ? c->server.p : addr_format(&c->at, text);
}

static void keep_body(void *arg, struct str part)
{
    struct probe *p = arg;
    const size_t n = MIN(part.n, OUTPUT_KEPT - p->tail_bytes);

    memcpy(p->tail + p->tail_bytes, part.p, n);
    p->tail_bytes += n;
}

static struct str host_of(const struct health_check *c, char text[ADDR_TEXT_MAX])
{
    return c->host.n ? c->host : str_from(format_target(c, text));
}

/* An application that does not believe x-forwarded-proto sends its visitors round in a loop. */
static bool redirects_to_itself(const struct health_check *c, const struct fetch_answer *a)
{
    const struct str scheme = STR("https://");
    char at[ADDR_TEXT_MAX];
    const struct str host = host_of(c, at);
    struct str to;

    if (!c->claims_https || a->status / 100 != 3 || !http_get(a->head, STR("location"), &to))
        return false;
    return to.n == scheme.n + host.n + c->target.n && str_starts(to, scheme) &&
           str_eq_nocase(str_sub(to, scheme.n, host.n), host) && str_ends(to, c->target);
}

static void on_http_response(void *arg, const struct fetch_answer *a, const struct err *err)
{
    struct probe *p = arg;
    char text[FAILURE_MAX], at[ADDR_TEXT_MAX];
    const bool is_loop = !err && redirects_to_itself(p->check, a);
    const bool has_status = !err && !is_loop && a->status >= 200 && a->status < 400;
    const struct str expect = p->check->expect;
    size_t found;
    bool is_good =
        has_status && (!expect.n || str_find((struct str){p->tail, p->tail_bytes}, expect, &found));

    p->fetch = NULL;
    p->is_answered = !err;
    if (!err)
        p->status = is_loop ? LOOP_STATUS : a->status;
    if (!err && !is_good)
        (void)snprintf(text, sizeof(text), "%s answered %u%s", format_target(p->check, at),
                       a->status,
                       is_loop      ? " with a redirect to itself"
                       : has_status ? ", without the expected text"
                                    : "");
    end(p, is_good ? NULL : err ? err->text : text);
}

/* Return the field `status`, or 0 (UNKNOWN) if it is absent. */
static uint64_t serving_status(struct str body)
{
    struct protobuf m = protobuf_read(str_sub(body, GRPC_HEAD, body.n));
    uint64_t status = 0;

    while (protobuf_next(&m)) {
        if (m.field == 1)
            status = m.number;
    }
    return status;
}

static void on_grpc_response(void *arg, const struct fetch_answer *a, const struct err *err)
{
    static const char *const names[] = {"UNKNOWN", "SERVING", "NOT_SERVING", "SERVICE_UNKNOWN"};
    struct probe *p = arg;
    char text[FAILURE_MAX], at[ADDR_TEXT_MAX];
    uint64_t status = 0;
    int outcome = -1;

    p->fetch = NULL;
    p->is_answered = !err;
    if (err) {
        end(p, err->text);
        return;
    }
    outcome = grpc_status(a->trailers, a->trailer_count);
    if (outcome < 0) /* a Trailers-Only response */
        outcome = grpc_status(a->head->fields, a->head->count);
    if (a->status == 200 && outcome <= 0)
        status = serving_status(a->body);
    if (a->status != 200)
        (void)snprintf(text, sizeof(text), "%s answered %u to a gRPC health check",
                       format_target(p->check, at), a->status);
    else if (outcome > 0)
        (void)snprintf(text, sizeof(text), "%s answered a gRPC health check with status %d%s",
                       format_target(p->check, at), outcome,
                       outcome == 12  ? ": it does not implement grpc.health.v1.Health"
                       : outcome == 5 ? ": it does not know the service"
                                      : "");
    else
        (void)snprintf(text, sizeof(text), "%s says that it is %s", format_target(p->check, at),
                       names[MIN(status, COUNT(names) - 1)]);
    end(p, a->status == 200 && outcome <= 0 && status == SERVING ? NULL : text);
}

static void check_http(struct probe *p, const struct probe_tools *t)
{
    const struct health_check *c = p->check;
    struct http_field *fields = mem_array(c->field_count + 1, sizeof(*fields));
    char at[ADDR_TEXT_MAX];
    struct fetch_request r = {.server = server_of(c, t),
                              .tls = c->kind == CHECK_HTTPS ? t->https : NULL,
                              .path = c->target,
                              .host = host_of(c, at),
                              .fields = fields,
                              .field_count = c->field_count,
                              .takes_redirects = true,
                              .timeout_ms = c->timeout_ms,
                              .on_data = keep_body};

    for (size_t i = 0; i < c->field_count; i++)
        fields[i] = (struct http_field){.name = c->fields[i].name, .value = c->fields[i].value};
    if (c->claims_https && !health_check_has_field(c, STR("x-forwarded-proto")))
        fields[r.field_count++] =
            (struct http_field){.name = STR("x-forwarded-proto"), .value = STR("https")};
    p->fetch = fetch_start(p->loop, &r, on_http_response, p);
    mem_free(fields);
}

static void check_grpc(struct probe *p, const struct probe_tools *t)
{
    static const struct http_field te = {.name = STR_INIT("te"), .value = STR_INIT("trailers")};
    const struct health_check *c = p->check;
    char at[ADDR_TEXT_MAX], head[GRPC_HEAD] = {0};
    struct buf message, body;
    struct fetch_request r = {.server = server_of(c, t),
                              .http2 = true,
                              .method = STR("POST"),
                              .path = STR("/grpc.health.v1.Health/Check"),
                              .host = str_from(format_target(c, at)),
                              .fields = &te,
                              .field_count = 1,
                              .content_type = STR("application/grpc"),
                              .answer_max = ANSWER_MAX,
                              .timeout_ms = c->timeout_ms};

    buf_init(&message, ANSWER_MAX);
    buf_init(&body, ANSWER_MAX);
    protobuf_text(&message, 1, c->target);
    head[3] = (char)(message.n >> 8);
    head[4] = (char)message.n;
    buf_add(&body, (struct str){head, sizeof(head)});
    buf_add(&body, buf_str(&message));
    r.body = buf_str(&body);
    p->fetch = fetch_start(p->loop, &r, on_grpc_response, p);
    buf_done(&message);
    buf_done(&body);
}

/* ---- TCP ---- */

static void fail_reply(struct probe *p, const char *how)
{
    char text[FAILURE_MAX], at[ADDR_TEXT_MAX];
    struct buf b;

    buf_init(&b, ANSWER_MAX);
    health_check_quote((struct str){p->tail, MIN(p->tail_bytes, REPLY_SHOWN)}, &b);
    (void)snprintf(text, sizeof(text), "%s %s, without the expected text",
                   format_target(p->check, at), how);
    end_with_output(p, text, buf_str(&b));
    buf_done(&b);
}

/* Is the reply an error by which Redis says that it cannot answer? */
static bool is_refusal(struct str reply)
{
    static const char *const errors[] = {"-ERR max number of clients", "-BUSY ", "-LOADING ",
                                         "-NOAUTH "};
    size_t at;

    for (size_t i = 0; i < COUNT(errors); i++) {
        if (str_find(reply, str_from(errors[i]), &at) && (at == 0 || reply.p[at - 1] == '\n'))
            return true;
    }
    return false;
}

/* A send that fails is left to the read, which finds the connection closed. */
static void send_and_expect(struct probe *p)
{
    const struct health_check *c = p->check;
    ssize_t n;
    size_t at;

    if (p->sent_bytes < c->send.n) {
        n = send(p->socket.fd, c->send.p + p->sent_bytes, c->send.n - p->sent_bytes, MSG_NOSIGNAL);
        p->sent_bytes += (size_t)MAX(n, 0);
    }
    watch_want(&p->socket, true, p->sent_bytes < c->send.n);
    n = recv(p->socket.fd, p->tail + p->tail_bytes, OUTPUT_KEPT - p->tail_bytes, 0);
    if (n < 0 && (errno == EAGAIN || errno == EINTR))
        return;
    p->tail_bytes += (size_t)MAX(n, 0);
    p->is_answered = p->tail_bytes > 0 && !is_refusal((struct str){p->tail, p->tail_bytes});
    if (str_find((struct str){p->tail, p->tail_bytes}, c->expect, &at))
        end(p, NULL);
    else if (n <= 0)
        fail_reply(p, "closed the connection");
    else if (p->tail_bytes == OUTPUT_KEPT)
        fail_reply(p, "sent 4 KiB of another reply");
}

static void on_connected(void *arg, int fd, const struct addr *to, const struct err *err)
{
    struct probe *p = arg;

    p->dial = NULL;
    if (err) {
        end(p, err->text);
    } else if (p->check->expect.n > 0) {
        watch_init(&p->socket, &p->task, fd, NOTE_SOCKET, NOTE_SOCKET);
        task_wake(&p->task, NOTE_SOCKET);
    } else if (backlog_has_room(p->backlog, fd, to)) {
        end(p, NULL);
    } /* or else it times out, like a connection to a full backlog */
}

static void dial(struct probe *p, const struct addr *addrs, size_t count)
{
    if (p->check->expect.n > 0)
        p->dial = dial_start(p->loop, addrs, count, p->mark, on_connected, p);
    else
        p->dial = dial_half_open(p->loop, addrs, count, p->mark, on_connected, p);
}

static void on_resolved(void *arg, const struct resolver_answer *answer, const struct err *err)
{
    struct probe *p = arg;

    p->lookup = NULL;
    if (err)
        end(p, err->text);
    else
        dial(p, answer->addrs, answer->count);
}

static void connect_tcp(struct probe *p, const struct probe_tools *t)
{
    const struct health_check *c = p->check;

    p->mark = t->mark;
    timer_in(&p->timer, c->timeout_ms);
    if (c->server.n)
        p->lookup = resolver_find(t->resolver, str_cstr(c->server), on_resolved, p);
    else
        dial(p, &c->at, 1);
}

/* ---- programs ---- */

/* Report the failure in the next turn, like every other result. */
static void fail_soon(struct probe *p, const char *what, int error)
{
    (void)snprintf(p->failure, sizeof(p->failure), "%s: %s", what, strerror(error));
    task_wake(&p->task, NOTE_FAILED);
}

static void run_program(struct probe *p, const char *const *argv)
{
    struct spawn s = spawn_command(argv);
    struct err err;
    int out[2], fd, rc;

    if (pipe2(out, O_CLOEXEC)) {
        fail_soon(p, argv[0], errno);
        return;
    }
    /* The program's end of the pipe blocks, as programs expect. */
    (void)fcntl(out[0], F_SETFL, O_NONBLOCK);
    s.in = SPAWN_NULL;
    s.out = s.errors = out[1];
    s.has_own_group = s.is_users = true;
    s.checks_mount = true;
    rc = spawn_start(&s, &p->pid, &err);
    fd = rc == 0 ? spawn_watch(p->pid, &err) : -1;
    if (fd < 0) {
        fail_soon(p, argv[0], errno);
        if (rc == 0)
            spawn_kill(p->pid);
        (void)close(out[1]);
        (void)close(out[0]);
        return;
    }
    (void)close(out[1]);
    watch_init(&p->output, &p->task, out[0], NOTE_OUTPUT, 0);
    watch_want(&p->output, true, false);
    watch_init(&p->program, &p->task, fd, NOTE_EXIT, 0);
    watch_want(&p->program, true, false);
    timer_in(&p->timer, p->check->timeout_ms);
}

static void start_command(struct probe *p)
{
    const struct health_check *c = p->check;
    const char **argv = mem_array(c->command_count + 1, sizeof(*argv));

    for (size_t i = 0; i < c->command_count; i++)
        argv[i] = c->command[i].p; /* a text in an arena ends with a NUL */
    run_program(p, argv);
    mem_free(argv);
}

static void check_unit(struct probe *p)
{
    const char *const argv[] = {"systemctl", "is-active", "--", p->check->target.p, NULL};

    run_program(p, argv);
}

/* Empty the pipe, so that the program can go on writing, and keep the end of the output. */
static void read_output(struct probe *p)
{
    char part[OUTPUT_KEPT];

    for (size_t total = 0; p->output.fd >= 0 && total < LIMIT_TURN_BYTES;) {
        ssize_t n = read(p->output.fd, part, sizeof(part));
        size_t kept;

        if (n == 0 || (n < 0 && errno != EAGAIN && errno != EINTR))
            watch_close(&p->output);
        if (n <= 0)
            return;
        kept = MIN(p->tail_bytes, OUTPUT_KEPT - (size_t)n);
        memmove(p->tail, p->tail + p->tail_bytes - kept, kept);
        memcpy(p->tail + kept, part, (size_t)n);
        p->tail_bytes = kept + (size_t)n;
        total += (size_t)n;
    }
}

/* Return the last line of the program's output, without control characters. */
static struct str last_line(char *text, size_t n)
{
    struct str rest = str_trim((struct str){text, n}), line = rest;

    for (size_t i = 0; i < n; i++)
        text[i] = (unsigned char)text[i] < ' ' && text[i] != '\n' ? ' ' : text[i];
    while (str_cut(&rest, '\n', &line))
        ;
    return rest;
}

static void on_program_exit(struct probe *p)
{
    const struct health_check *c = p->check;
    const char *name = c->kind == CHECK_UNIT ? c->target.p : c->command[0].p;
    char text[FAILURE_MAX];
    struct str line;
    siginfo_t how = {0};

    if (waitid(P_PID, (id_t)p->pid, &how, WEXITED | WNOWAIT | WNOHANG) || how.si_pid == 0)
        return; /* it is still running */
    /* Clients such as psql exit with 2 if they cannot ask. */
    p->is_answered = how.si_code == CLD_EXITED && (c->kind == CHECK_UNIT || how.si_status <= 1);
    read_output(p);
    line = last_line(p->tail, p->tail_bytes);
    if (c->kind == CHECK_UNIT)
        (void)snprintf(text, sizeof(text), "unit %s is %.*s", name,
                       STR_ARG(line.n ? str_sub(line, 0, 100) : STR("unknown")));
    else
        (void)snprintf(text, sizeof(text), "%s ended with %s %d", name,
                       how.si_code == CLD_EXITED ? "exit code" : "signal", how.si_status);
    end_with_output(p, how.si_code == CLD_EXITED && how.si_status == 0 ? NULL : text,
                    c->kind == CHECK_EXEC ? str_sub(line, 0, 150) : STR_NONE);
}

/* ---- interface ---- */

/* HTTP and gRPC requests have their own timeout. */
static void time_out(struct probe *p)
{
    const struct health_check *c = p->check;
    char text[FAILURE_MAX], at[ADDR_TEXT_MAX];

    if (p->socket.fd >= 0) {
        (void)snprintf(text, sizeof(text), "did not pass within %lld ms", (long long)c->timeout_ms);
        fail_reply(p, text);
        return;
    }
    if (c->kind == CHECK_TCP)
        (void)snprintf(text, sizeof(text), "%s accepted no connection within %lld ms",
                       format_target(c, at), (long long)c->timeout_ms);
    else
        (void)snprintf(text, sizeof(text), "%s did not end within %lld ms",
                       c->kind == CHECK_UNIT ? "systemctl" : str_cstr(c->command[0]),
                       (long long)c->timeout_ms);
    end(p, text);
}

static void run(struct task *t, unsigned notes)
{
    struct probe *p = CONTAINER(t, struct probe, task);

    if (notes & NOTE_FAILED)
        end(p, p->failure);
    else if (notes & NOTE_EXIT)
        on_program_exit(p);
    else if (notes & NOTE_TIMEOUT)
        time_out(p);
    else if (notes & NOTE_OUTPUT)
        read_output(p);
    else if (notes & NOTE_SOCKET)
        send_and_expect(p);
}

struct probe *probe_start(const struct probe_tools *t, const struct health_check *c,
                          struct backlog *backlog, probe_fn *done, void *arg)
{
    struct probe *p = MEM_NEW(struct probe);

    p->check = c;
    p->backlog = backlog;
    p->loop = t->loop;
    p->done = done;
    p->arg = arg;
    p->program.fd = p->socket.fd = -1;
    task_init(&p->task, t->loop, run);
    timer_init(&p->timer, &p->task, NOTE_TIMEOUT);
    switch (c->kind) {
    case CHECK_HTTP:
    case CHECK_HTTPS:
        check_http(p, t);
        break;
    case CHECK_GRPC:
        check_grpc(p, t);
        break;
    case CHECK_TCP:
        connect_tcp(p, t);
        break;
    case CHECK_EXEC:
        start_command(p);
        break;
    case CHECK_UNIT:
        check_unit(p);
        break;
    case CHECK_NONE:
    case CHECK_HEARTBEAT: /* the application reports by itself */
        fail_soon(p, "health check", EINVAL);
        break;
    }
    return p;
}
