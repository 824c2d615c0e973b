/* Health checks against servers of this process, and programs. */
#include "cmd/agent/health/probe.h"

#include <fcntl.h>
#include <netinet/in.h>
#include <pthread.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <unistd.h>

#include "mesh/os/file.h"
#include "mesh/os/resolver.h"
#include "proxy/rpc/serve.h"
#include "proxy/wire/http2.h"
#include "test/test.h"

static struct loop *loop;
static struct {
    struct probe *probe;
    enum probe_reply reply;
    bool is_over, is_good, is_answered;
    char text[400], output[400];
} got;

static void done(void *arg, const char *failure, const char *output)
{
    (void)arg;
    got.is_over = true;
    got.is_good = !failure;
    got.reply = probe_reply(got.probe);
    got.is_answered = got.reply == PROBE_ANSWERED;
    (void)snprintf(got.text, sizeof(got.text), "%s", failure ? failure : "");
    (void)snprintf(got.output, sizeof(got.output), "%s", output);
}

/* `words` is a part of the expected failure, or NULL for a healthy result. */
static void check_probe(const struct health_check *c, const char *words)
{
    const struct probe_tools tools = {.loop = loop, .resolver = resolver_new(loop, NULL, 0)};
    struct backlog backlog = {0};
    size_t at;

    got.is_over = false;
    got.probe = probe_start(&tools, c, &backlog, done, NULL);
    while (!got.is_over)
        loop_turn(loop, 1000);
    loop_turn(loop, 0);
    if (got.is_good != !words || (words && !str_find(str_from(got.text), str_from(words), &at)))
        fail_msg("got \"%s\", want \"%s\"", got.text, words ? words : "");
    resolver_free(tools.resolver);
}

static int listen_here(struct addr *at)
{
    struct sockaddr_in sa = {.sin_family = AF_INET, .sin_addr = {htonl(INADDR_LOOPBACK)}};
    socklen_t n = sizeof(sa);
    int fd = socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);

    CHECK_INT(bind(fd, (struct sockaddr *)&sa, n), 0);
    CHECK_INT(listen(fd, 8), 0);
    CHECK_INT(getsockname(fd, (struct sockaddr *)&sa, &n), 0);
    CHECK(addr_from_sockaddr((struct sockaddr *)&sa, at));
    return fd;
}

static void open_loop(void)
{
    struct err err;

    loop = loop_new(&err);
    CHECK(loop);
}

TEST(a_connection_is_enough_for_tcp)
{
    struct health_check c = {.kind = CHECK_TCP, .timeout_ms = 10000};
    char server[40];
    int fd;

    open_loop();
    fd = listen_here(&c.at);
    check_probe(&c, NULL);
    (void)snprintf(server, sizeof(server), "localhost:%u", c.at.port);
    c.server = str_from(server);
    check_probe(&c, NULL);
    c.server = STR_NONE;
    CHECK_INT(close(fd), 0);
    check_probe(&c, "refused");
    loop_free(loop);
}

struct replier {
    int listener;
    const char *first, *second; /* the parts of the reply; without the second, the server stalls */
};

static void *reply_to_ping(void *arg)
{
    const struct replier *r = arg;
    char text[6];
    int fd = accept(r->listener, NULL, NULL);

    if (recv(fd, text, sizeof(text), MSG_WAITALL) == 6 && memcmp(text, "PING\r\n", 6) == 0)
        (void)send(fd, r->first, strlen(r->first), MSG_NOSIGNAL);
    if (r->second)
        (void)send(fd, r->second, strlen(r->second), MSG_NOSIGNAL);
    else
        (void)recv(fd, text, 1, 0);
    (void)close(fd);
    return NULL;
}

TEST(tcp_sends_and_expects)
{
    static char flood[5000];
    static const struct {
        const char *first, *second, *words, *output;
    } rows[] = {
        {"+PO", "NG\r\n", NULL, ""},
        {"hi\r\n+PONG", NULL, NULL, ""},
        {"", "", "closed the connection, without the expected text", "\"\""},
        {"-LOADING\r\n", "", "closed the connection", "\"-LOADING\\r\\n\""},
        {"", NULL, "did not pass within 300 ms", "\"\""},
        {flood, "+PONG", "sent 4 KiB of another reply", "\"xxx"},
    };
    struct health_check c = {.kind = CHECK_TCP, .send = STR("PING\r\n"), .expect = STR("+PONG")};
    int fd = listen_here(&c.at);

    clock_thaw(); /* the checks time out on another thread or process */
    memset(flood, 'x', sizeof(flood) - 1);
    CHECK_INT(fcntl(fd, F_SETFL, 0), 0);
    open_loop();
    for (size_t i = 0; i < COUNT(rows); i++) {
        struct replier r = {fd, rows[i].first, rows[i].second};
        pthread_t thread;

        c.timeout_ms = rows[i].words && !rows[i].second ? 300 : 10000;
        CHECK_INT(pthread_create(&thread, NULL, reply_to_ping, &r), 0);
        check_probe(&c, rows[i].words);
        CHECK(str_starts(str_from(got.output), str_from(rows[i].output)));
        CHECK(!strstr(got.text, "PONG") && !strstr(got.text, "LOADING"));
        CHECK_INT(pthread_join(thread, NULL), 0);
    }
    CHECK_INT(close(fd), 0);
    loop_free(loop);
}

TEST(a_redis_that_cannot_answer_has_not_answered)
{
    static const struct {
        const char *reply;
        bool is_answer;
    } rows[] = {
        {"role:slave\r\n", true},
        {"-READONLY You can't write against a read only replica.\r\n", true},
        {"name:x-BUSY \r\n", true},
        {"-ERR max number of clients reached\r\n", false},
        {"+OK\r\n-BUSY Redis is busy running a script.\r\n", false},
        {"-LOADING Redis is loading the dataset in memory\r\n", false},
        {"-WRONGPASS invalid username-password pair\r\n-NOAUTH Authentication required.\r\n",
         false},
        {"", false},
    };
    struct health_check c = {
        .kind = CHECK_TCP, .send = STR("PING\r\n"), .expect = STR("+PONG"), .timeout_ms = 10000};
    int fd = listen_here(&c.at);

    CHECK_INT(fcntl(fd, F_SETFL, 0), 0);
    open_loop();
    for (size_t i = 0; i < COUNT(rows); i++) {
        struct replier r = {fd, rows[i].reply, ""};
        pthread_t thread;

        CHECK_INT(pthread_create(&thread, NULL, reply_to_ping, &r), 0);
        check_probe(&c, "closed the connection");
        CHECK_INT(got.is_answered, rows[i].is_answer);
        CHECK_INT(got.reply == PROBE_SILENT, !*rows[i].reply);
        CHECK_INT(pthread_join(thread, NULL), 0);
    }
    CHECK_INT(close(fd), 0);
    loop_free(loop);
}

/* ---- HTTP ---- */

static void handle(struct serve_request *r)
{
    uint64_t status = 0;

    CHECK(str_uint(str_sub(r->path, 1, r->path.n), 200, 599, &status));
    if (status == 302)
        serve_header(r, "location", STR("http://elsewhere.test/"));
    serve_answer(r, (unsigned)status, "text/plain", STR("a body that nobody reads"));
}

TEST(a_2xx_or_3xx_response_is_healthy)
{
    static const struct serve_options o = {
        .handle = handle, .body_max = 1000, .connections_max = 8, .server_name = "test"};
    struct health_check c = {.kind = CHECK_HTTP, .timeout_ms = 10000, .target = STR("/200")};
    struct serve *s;
    struct err err;

    open_loop();
    s = serve_new(loop, listen_here(&c.at), &o, &err);
    CHECK(s);
    check_probe(&c, NULL);
    c.target = STR("/302");
    check_probe(&c, NULL);
    c.target = STR("/503");
    check_probe(&c, " answered 503");
    CHECK(!strchr(got.text, '/'));
    serve_free(s);
    check_probe(&c, "refused");
    loop_free(loop);
}

/* ---- gRPC ---- */

static struct {
    struct task task;
    struct watch listener;
    struct io io;
    struct codec *codec;
    struct stream *stream;
    struct str message, status; /* of its response */
    bool is_answered;
} grpc;

enum { NOTE_ACCEPT = 1u << (STREAM_NOTE_BITS + IO_NOTE_BITS) };

static void on_stream(void *owner, struct stream *s)
{
    (void)owner;
    grpc.stream = s;
    stream_own(s, &grpc.task, 0);
}

static void on_nothing(void *owner)
{
    (void)owner;
}

static const struct codec_owner_ops grpc_ops = {
    .on_stream = on_stream, .on_idle = on_nothing, .on_end = on_nothing};

static void answer(struct stream *s)
{
    const struct http_field status = {.name = STR("grpc-status"), .value = grpc.status};
    struct http_head h;
    struct bytes b;

    CHECK_STR(s->in_head.path, "/grpc.health.v1.Health/Check");
    http_head_init(&h, &s->arena, false);
    h.status = 200;
    http_add(&h, STR("content-type"), STR("application/grpc"));
    stream_send_head(s, &h, false);
    bytes_init(&b);
    bytes_append(&b, grpc.message);
    if (grpc.message.n)
        stream_send_data(s, &b, false);
    stream_send_trailers(s, &status, 1);
    grpc.is_answered = true;
}

static void grpc_run(struct task *t, unsigned notes)
{
    int fd;

    (void)t;
    if (notes & NOTE_ACCEPT) {
        fd = accept4(grpc.listener.fd, NULL, NULL, SOCK_NONBLOCK | SOCK_CLOEXEC);
        CHECK(fd >= 0);
        io_init(&grpc.io, &grpc.task, STREAM_NOTE_BITS, fd);
        grpc.codec = http2_codec(http2_server_new(loop, &grpc.io, NULL, NULL, &grpc_ops, NULL));
    }
    if (!grpc.stream || grpc.is_answered)
        return;
    bytes_done(&grpc.stream->in);
    stream_consumed(grpc.stream);
    if (grpc.stream->in_ended)
        answer(grpc.stream);
}

TEST(a_grpc_check_follows_the_serving_status)
{
    static const struct {
        struct str message, status;
        const char *words;
    } rows[] = {
        {STR_INIT("\0\0\0\0\2\x08\x01"), STR_INIT("0"), NULL},
        {STR_INIT("\0\0\0\0\2\x08\x02"), STR_INIT("0"), "NOT_SERVING"},
        {STR_INIT("\0\0\0\0\0"), STR_INIT("0"), "UNKNOWN"},
        {STR_INIT(""), STR_INIT("5"), "does not know the service"},
        {STR_INIT(""), STR_INIT("12"), "does not implement"},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct health_check c = {
            .kind = CHECK_GRPC, .timeout_ms = 10000, .target = STR("shop.Cart")};

        open_loop();
        memset(&grpc, 0, sizeof(grpc));
        grpc.message = rows[i].message;
        grpc.status = rows[i].status;
        task_init(&grpc.task, loop, grpc_run);
        watch_init(&grpc.listener, &grpc.task, listen_here(&c.at), NOTE_ACCEPT, 0);
        watch_want(&grpc.listener, true, false);
        check_probe(&c, rows[i].words);
        stream_release(grpc.stream);
        codec_close(grpc.codec);
        watch_close(&grpc.listener);
        task_forget(&grpc.task);
        loop_turn(loop, 0);
        loop_free(loop);
    }
}

/* ---- programs ---- */

static void check_command(const char *script, int64_t timeout_ms, const char *words)
{
    struct str command[] = {STR("/bin/sh"), STR("-c"), str_from(script)};
    const struct health_check c = {
        .kind = CHECK_EXEC, .timeout_ms = timeout_ms, .command = command, .command_count = 3};

    check_probe(&c, words);
}

TEST(a_command_check_follows_the_exit_code)
{
    struct str missing[] = {STR("/nowhere/check")};
    const struct health_check c = {
        .kind = CHECK_EXEC, .timeout_ms = 10000, .command = missing, .command_count = 1};

    clock_thaw(); /* the checks time out on another thread or process */
    open_loop();
    check_command("exit 0", 60000, NULL);
    check_command("echo first; echo the disk is full >&2; exit 3", 60000,
                  "/bin/sh ended with exit code 3");
    CHECK(!strstr(got.text, "disk"));
    CHECK_STR(str_from(got.output), "the disk is full");
    check_command("head -c 3000000 /dev/zero", 60000, NULL);
    check_command("seq 100000 && echo the end >&2; exit 4", 60000, "exit code 4");
    CHECK_STR(str_from(got.output), "the end");
    check_command("exec >&- 2>&-; sleep 0.05", 60000, NULL);
    check_command("yes", 50, "did not end within 50 ms");
    check_command("kill -9 $$", 60000, "signal 9");
    check_command("sleep 60 & sleep 60", 50, "did not end within 50 ms");
    check_probe(&c, "/nowhere/check: No such file");
    loop_free(loop);
}

TEST(a_unit_of_systemd_is_healthy_while_it_is_active)
{
    static const char script[] = "#!/bin/sh\n[ \"$1 $2\" = 'is-active --' ] || exit 9\n[ \"$3\" = "
                                 "web.service ] && exit 0\necho failed; exit 3\n";
    struct health_check c = {.kind = CHECK_UNIT, .timeout_ms = 60000, .target = STR("web.service")};
    char dir[] = "/tmp/weft-probe.XXXXXX", path[64], old[4096];
    struct err err;

    CHECK(mkdtemp(dir));
    (void)snprintf(path, sizeof(path), "%s/systemctl", dir);
    CHECK_INT(file_write(path, str_from(script), 0700, &err), 0);
    (void)snprintf(old, sizeof(old), "%s", getenv("PATH"));
    CHECK_INT(setenv("PATH", dir, 1), 0);
    open_loop();
    check_probe(&c, NULL);
    c.target = STR("db.service");
    check_probe(&c, "unit db.service is failed");
    loop_free(loop);
    CHECK_INT(setenv("PATH", old, 1), 0);
    CHECK_INT(unlink(path), 0);
    CHECK_INT(rmdir(dir), 0);
}
