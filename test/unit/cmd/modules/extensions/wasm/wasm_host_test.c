/* A module in a process of its own: test/wasm/tester.c, driven by events. */
#include "cmd/modules/extensions/wasm/wasm_host.h"

#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

#include "cmd/modules/extensions/wasm/wasm_message.h"
#include "mesh/os/unix_socket.h"
#include "test/test.h"

#define MODULE "build/tester.wasm"

static struct {
    pid_t pid;
    char name[UNIX_NAME_MAX];
    int leash;
} host;

static struct {
    char in[65536]; /* unread input */
    size_t n, done;
    struct wasm_frame f;
} received;

/* The processes as an agent starts them. */
static void start_host(void)
{
    struct err err;
    int listener = unix_listen_autobind(SOCK_STREAM, 8, &err), pair[2];

    CHECK_INT(unix_name(listener, host.name, &err), 0);
    CHECK_INT(unix_pair(SOCK_STREAM, pair, &err), 0);
    host.pid = fork();
    CHECK(host.pid >= 0);
    if (host.pid == 0) {
        close(pair[0]);
        _exit(wasm_host_run(listener, pair[1]));
    }
    close(pair[1]);
    close(listener);
    host.leash = pair[0];
}

/* The engine's own threads are none of ThreadSanitizer's business, which stops at them. */
#ifdef __SANITIZE_THREAD__
#define HAS_ENGINE false
#else
#define HAS_ENGINE true
#endif

static int join(uint8_t key_byte)
{
    int file = open(MODULE, O_RDONLY | O_CLOEXEC), s;
    uint8_t key[HASH_BYTES] = {key_byte};
    struct str path;
    struct err err;

    if (!HAS_ENGINE)
        print_message("skipped: no engine under ThreadSanitizer\n");
    if (!HAS_ENGINE || (file < 0 && !test_is_ci()))
        skip();
    CHECK(file >= 0);
    if (host.pid == 0)
        start_host();
    path = str_from(host.name);
    s = wasm_host_connect(path, key, file, &err);
    CHECK(s >= 0);
    close(file);
    CHECK_INT(fcntl(s, F_SETFL, 0), 0);
    received.n = received.done = 0;
    return s;
}

static void send_event(int s, const struct wasm_frame *f)
{
    struct buf b;

    buf_init(&b, WASM_FRAME_MAX);
    wasm_put_frame(&b, f);
    CHECK_INT(write(s, b.p, b.n), (ssize_t)b.n);
    buf_done(&b);
}

/* Read the next command. Returns 0 if the module has ended. */
static uint32_t receive_command(int s)
{
    for (;;) {
        struct str rest = {received.in + received.done, received.n - received.done};
        size_t n = wasm_frame_bytes(rest);
        ssize_t got;

        if (n > 0 && n <= rest.n) {
            CHECK(wasm_read_frame(str_sub(rest, 0, n), &received.f));
            received.done += n;
            return received.f.kind;
        }
        memmove(received.in, rest.p, rest.n);
        received.n = rest.n;
        received.done = 0;
        got = read(s, received.in + received.n, sizeof(received.in) - received.n);
        if (got <= 0)
            return 0;
        received.n += (size_t)got;
    }
}

static void begin(int s, const char *configuration)
{
    const struct wasm_frame f = {.kind = WASM_START,
                                 .context = WASM_CONTEXT(0, 0),
                                 .number = 2,
                                 .text = STR("tester"),
                                 .body = str_from(configuration)};

    send_event(s, &f);
    if (receive_command(s) == WASM_FAILED && strstr(received.f.text.p, "is not installed") &&
        !test_is_ci())
        skip(); /* the engine is not installed */
}

static int started(uint8_t key)
{
    int s = join(key);

    begin(s, "{}");
    if (received.f.kind == WASM_FAILED)
        fail_msg("the module does not start: %.*s", STR_ARG(received.f.text));
    CHECK_INT(received.f.kind, WASM_METRIC); /* it has defined one */
    CHECK_INT(receive_command(s), WASM_STARTED);
    CHECK_INT(received.f.number, WASM_SEES_REQUEST | WASM_SEES_REQUEST_BODY | WASM_SEES_RESPONSE |
                                     WASM_SEES_RESPONSE_BODY | WASM_SEES_ATTRIBUTES);
    return s;
}

static void request(int s, uint32_t context, const char *what)
{
    struct wasm_frame f = {.kind = WASM_REQUEST_HEADERS, .context = context, .number = 1};
    struct buf fields, attributes;

    buf_init(&fields, 4096);
    buf_init(&attributes, 4096);
    wasm_put_field(&fields, &f.fields.count, STR(":path"), STR("/"));
    wasm_put_field(&fields, &f.fields.count, STR("x-do"), str_from(what));
    wasm_put_field(&fields, &f.fields.count, STR("x-cluster"),
                   STR("outbound|80||auth.default.svc.cluster.local"));
    wasm_put_field(&fields, &f.fields.count, STR("x-secret"), STR("1"));
    wasm_put_field(&attributes, &f.more_fields.count, STR("source.address"), STR("10.0.0.1:99"));
    f.fields.bytes = buf_str(&fields);
    f.more_fields.bytes = buf_str(&attributes);
    send_event(s, &f);
    buf_done(&fields);
    buf_done(&attributes);
}

/* Return the value of a field in the last command, or an empty one. */
static struct str field(const char *name)
{
    struct wasm_fields list = received.f.fields;
    struct wasm_field f;

    while (wasm_next_field(&list, &f)) {
        if (str_eq(f.name, str_from(name)))
            return f.value;
    }
    return STR_NONE;
}

TEST(header_changes_come_in_one_command)
{
    int s = started(1);

    request(s, WASM_CONTEXT(0, 2), "property");
    CHECK_INT(receive_command(s), WASM_HEADERS);
    CHECK_INT(received.f.context, WASM_CONTEXT(0, 2));
    CHECK_STR(field("x-tested"), "yes");
    CHECK_STR(field("x-source"), "10.0.0.1:99");
    CHECK_STR(field("x-secret"), "");
    CHECK_STR(field(":path"), "/");
    CHECK_INT(receive_command(s), WASM_ACTION);
    CHECK_INT(received.f.number, 0);
    CHECK_INT(receive_command(s), WASM_METRIC);
    CHECK_STR(received.f.text, "tester_requests");
    CHECK_INT(received.f.value, 1);
    close(s);
}

TEST(a_module_answers_requests_itself)
{
    int s = started(2);

    request(s, WASM_CONTEXT(0, 2), "deny");
    CHECK_INT(receive_command(s), WASM_REPLY);
    CHECK_INT(received.f.number, 403);
    CHECK_STR(received.f.body, "no entry");
    CHECK_INT(received.f.more, WASM_NO_GRPC);
    CHECK_INT(received.f.fields.count, 1);
    CHECK_INT(receive_command(s), WASM_ACTION);
    CHECK_INT(received.f.number, 1);
    CHECK_INT(receive_command(s), WASM_METRIC);
    close(s);
}

TEST(an_endless_loop_ends_the_process_and_says_why)
{
    int s = started(3), other;

    request(s, WASM_CONTEXT(0, 2), "loop");
    CHECK_INT(receive_command(s), WASM_FAILED);
    CHECK(strstr(received.f.text.p, "processor time") != NULL);
    CHECK_INT(receive_command(s), 0);
    close(s);
    other = started(3); /* the next connection begins anew */
    close(other);
}

TEST(a_trap_ends_the_process_and_says_why)
{
    int s = started(4);

    request(s, WASM_CONTEXT(0, 2), "trap");
    CHECK_INT(receive_command(s), WASM_FAILED);
    CHECK(received.f.text.n > 0);
    CHECK_INT(receive_command(s), 0);
    close(s);
}

TEST(a_request_waits_for_a_call_of_the_module)
{
    struct wasm_frame f = {.kind = WASM_CALL_ENDED, .context = WASM_ROOT};
    int s = started(5);
    struct buf fields;

    request(s, WASM_CONTEXT(0, 9), "call");
    CHECK_INT(receive_command(s), WASM_CALL);
    CHECK_STR(received.f.text, "outbound|80||auth.default.svc.cluster.local");
    CHECK_STR(field(":authority"), "auth");
    CHECK_INT(received.f.more, 30000);
    f.number = received.f.number;
    CHECK_INT(receive_command(s), WASM_ACTION);
    CHECK_INT(received.f.number, 1);
    CHECK_INT(receive_command(s), WASM_METRIC);
    buf_init(&fields, 100);
    wasm_put_field(&fields, &f.fields.count, STR(":status"), STR("200"));
    f.fields.bytes = buf_str(&fields);
    send_event(s, &f);
    buf_done(&fields);
    CHECK_INT(receive_command(s), WASM_HEADERS);
    CHECK_STR(field("x-checked"), "yes");
    CHECK_INT(receive_command(s), WASM_CONTINUE);
    CHECK_INT(received.f.context, WASM_CONTEXT(0, 9));
    f.fields.count = 0; /* a call that has failed */
    f.fields.bytes = STR_NONE;
    send_event(s, &f);
    CHECK_INT(receive_command(s), WASM_REPLY);
    CHECK_INT(received.f.number, 401);
    close(s);
}

TEST(bodies_are_changed)
{
    const struct wasm_frame f = {.kind = WASM_REQUEST_BODY,
                                 .context = WASM_CONTEXT(0, 2),
                                 .number = 1,
                                 .body = STR("hello")};
    int s = started(6);

    send_event(s, &f);
    CHECK_INT(receive_command(s), WASM_BODY);
    CHECK_STR(received.f.body, "hello!");
    CHECK_INT(receive_command(s), WASM_ACTION);
    close(s);
}

TEST(a_body_that_comes_with_headers_is_seen_only_if_they_pass)
{
    struct wasm_frame f = {.kind = WASM_REQUEST_HEADERS,
                           .context = WASM_CONTEXT(0, 2),
                           .number = WASM_WITH_BODY,
                           .body = STR("hello")};
    int s = started(13);
    struct buf fields;

    send_event(s, &f);
    CHECK_INT(receive_command(s), WASM_HEADERS);
    CHECK_INT(receive_command(s), WASM_BODY);
    CHECK_STR(received.f.body, "hello!");
    CHECK_INT(receive_command(s), WASM_ACTION);
    CHECK_INT(received.f.more, WASM_REQUEST_BODY);
    CHECK_INT(receive_command(s), WASM_METRIC);
    buf_init(&fields, 100);
    wasm_put_field(&fields, &f.fields.count, STR("x-do"), STR("deny"));
    f.fields.bytes = buf_str(&fields);
    f.context = WASM_CONTEXT(0, 2 + 4096); /* in the same bucket of the process */
    send_event(s, &f);
    buf_done(&fields);
    CHECK_INT(receive_command(s), WASM_REPLY);
    CHECK_INT(received.f.context, f.context);
    CHECK_INT(receive_command(s), WASM_ACTION);
    CHECK_INT(received.f.more, WASM_REQUEST_HEADERS);
    close(s);
}

TEST(a_module_may_refuse_its_configuration)
{
    int s = join(7);

    begin(s, "{\"bad\":true}");
    while (received.f.kind != WASM_FAILED && receive_command(s) != 0) {
    }
    CHECK(strstr(received.f.text.p, "pluginConfig") != NULL);
    close(s);
}

TEST(workers_share_a_module)
{
    const struct wasm_frame f = {
        .kind = WASM_START, .context = WASM_CONTEXT(1, 0), .text = STR("tester")};
    int a = started(8), b = join(8);

    send_event(b, &f);
    CHECK_INT(receive_command(b), WASM_STARTED);
    request(b, WASM_CONTEXT(1, 2), "");
    CHECK_INT(receive_command(b), WASM_HEADERS);
    CHECK_INT(receive_command(b), WASM_ACTION);
    CHECK_INT(receive_command(a),
              WASM_METRIC); /* by one connection, so that the last one is the newest */
    close(a);
    close(b);
}

TEST(timers_run)
{
    int s = join(9);

    begin(s, "{\"tick\":true}");
    while (received.f.kind != WASM_LOG)
        CHECK(receive_command(s) != 0);
    CHECK_STR(received.f.text, "tick");
    close(s);
}

TEST(the_starter_exits_for_another_version)
{
    char greeting[2 * HASH_BYTES] = "another version";
    int s = started(11), other = unix_connect(str_from(host.name), SOCK_STREAM, &(struct err){0}),
        file = open(MODULE, O_RDONLY | O_CLOEXEC);
    union {
        char room[CMSG_SPACE(sizeof(int))];
        struct cmsghdr align;
    } control = {.align = {.cmsg_level = SOL_SOCKET,
                           .cmsg_type = SCM_RIGHTS,
                           .cmsg_len = CMSG_LEN(sizeof(int))}};
    struct iovec part = {greeting, sizeof(greeting)};
    struct msghdr m = {.msg_iov = &part,
                       .msg_iovlen = 1,
                       .msg_control = &control,
                       .msg_controllen = sizeof(control)};

    memcpy(CMSG_DATA(&control.align), &file, sizeof(file));
    CHECK(other >= 0);
    CHECK_INT(sendmsg(other, &m, 0), sizeof(greeting));
    CHECK_INT(read(other, greeting, 1), 0);
    CHECK(waitpid(host.pid, NULL, 0) == host.pid);
    close(host.leash);
    host.pid = 0;
    request(s, WASM_CONTEXT(0, 2), ""); /* what ran goes on */
    CHECK_INT(receive_command(s), WASM_HEADERS);
    close(s);
    close(other);
    close(file);
}

TEST(other_users_start_nothing)
{
    int s = started(14), file = open(MODULE, O_RDONLY | O_CLOEXEC), status;
    pid_t other = geteuid() == 0 ? fork() : -1;

    if (other == 0) {
        const struct str path = str_from(host.name);
        const uint8_t key[HASH_BYTES] = {12};
        struct err err;
        char c;
        int fd;

        (void)alarm(20); /* a module would wait for events */
        if (setresuid(65534, 65534, 65534))
            _exit(2);
        fd = wasm_host_connect(path, key, file, &err);
        /* it may be closed before it has asked */
        _exit(fd < 0 || (fcntl(fd, F_SETFL, 0) == 0 && read(fd, &c, 1) <= 0) ? 0 : 1);
    }
    if (other > 0) {
        CHECK(waitpid(other, &status, 0) == other);
        CHECK_INT(status, 0);
    }
    request(s, WASM_CONTEXT(0, 2), ""); /* the agent's own goes on */
    CHECK_INT(receive_command(s), WASM_HEADERS);
    close(s);
    close(file);
}

TEST(the_processes_end_with_the_agent)
{
    int s = started(10);

    close(host.leash);
    CHECK(waitpid(host.pid, NULL, 0) == host.pid);
    host.pid = 0;
    request(s, WASM_CONTEXT(0, 2), ""); /* existing connections keep working */
    CHECK_INT(receive_command(s), WASM_HEADERS);
    close(s);
}
