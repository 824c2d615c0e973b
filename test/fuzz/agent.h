/* `weft agent run` in the fuzzer's process, with a new folder for each input. The host has the
 * services web and job, and neither capture nor DNS. Its server is a mock without TLS.
 *
 * The fuzzers of the agent share these steps (steps.h):
 *
 *     {...}               a message of the server; $SUM is the sum of what it has sent, and $NOW
 *                         the time
 *     configure           the server welcomes the agent, and commits a small mesh as revision 1
 *     reply STATUS BODY   what the server answers to HTTP requests from now on; $CERTIFICATE is the
 *                         host's, and $ROOTS are its roots
 *     wait ms=N           time passes
 *
 * The agent must send only valid messages, keep its pages valid, and leave no descriptor open.
 */
#pragma once

#include "test/fuzz/daemon.h"

#include "cmd/agent/agent.h"
#include "cmd/agent/confinement.h"
#include "cmd/agent/link/session.h"
#include "cmd/agent/local/admin.h"
#include "cmd/agent/local/parts.h"
#include "mesh/catalog/resource_sum.h"
#include "mesh/format/json.h"
#include "mesh/os/crash.h"
#include "mesh/os/offload.h"
#include "mesh/os/unix_socket.h"
#include "proxy/wire/crypto.h"
#include "test/fuzz/remote.h"
#include "test/fuzz/steps.h"
#include "test/fuzz/worker.h"
#include "test/unit/fixtures/pki_world.h"

#define QUIET_TURNS 3

/* What lasts for all inputs. */
static struct {
    char key[KEY_PEM_MAX];
    struct buf chains[3], roots;
    struct addr admin;
    int admin_socket, service_socket;
} joined;

static const struct {
    const char *file, *uri;
} identities[COUNT(joined.chains)] = {
    {"host", "spiffe://cluster.local/weft/host/01HOST"},
    {"callers", "spiffe://cluster.local/ns/default/sa/host-01host"},
    {"svid-default.web", WEB_URI},
};

static struct host {
    char dir[32];
    struct steps steps;
    void (*play)(void);
    struct agent_parts *parts; /* while the agent runs */
    struct agent_state *state;
    bool has_stopped, has_given_socket;
    int server_socket;
    struct remote call, session; /* at the server */
    struct str reply;
    struct remote client; /* of the agent's API */
} host;

static _Atomic unsigned posts;

__typeof__(admin_new) __real_admin_new, __wrap_admin_new;
__typeof__(confinement_apply) __wrap_confinement_apply;
__typeof__(crash_install) __wrap_crash_install;
__typeof__(crypto_start) __real_crypto_start, __wrap_crypto_start;
__typeof__(fetch_start) __real_fetch_start, __wrap_fetch_start;
__typeof__(inherit_take) __real_inherit_take, __wrap_inherit_take;
__typeof__(loop_post) __real_loop_post, __wrap_loop_post;
__typeof__(loop_run) __wrap_loop_run;
__typeof__(loop_stop) __wrap_loop_stop;
__typeof__(offload_start) __real_offload_start, __wrap_offload_start;

static struct str host_path(const char *name)
{
    return arena_printf(&host.steps.arena, "%s/%s", host.dir, name);
}

/* ---- the server ---- */

struct fetch *__wrap_fetch_start(struct loop *l, const struct fetch_request *r, fetch_fn *done,
                                 void *arg)
{
    struct fetch_request plain = *r;

    if (str_eq(r->host, STR("weft-server"))) {
        plain.server = (struct fetch_server){.unix_path = host_path("server.sock").p};
        plain.tls = NULL;
    }
    return __real_fetch_start(l, &plain, done, arg);
}

static void mock_answer(struct str head)
{
    struct str body = host.reply;
    const struct str status = fuzz_until(&body, ' ');

    fuzz_trace(str_sub(head, 0, strcspn(head.p, "\r")), host.reply);
    if (str_contains(head, "weft-sync/1") && !str_eq(status, STR("403"))) {
        remote_open(&host.session, dup(host.call.fd));
        remote_close(&host.call);
        remote_send(&host.session, STR("HTTP/1.1 101 Switching Protocols\r\n"
                                       "Connection: upgrade\r\nUpgrade: weft-sync/1\r\n\r\n"));
        return;
    }
    remote_send(&host.call,
                arena_printf(&host.steps.arena, "HTTP/1.1 %.*s X\r\nContent-Length: %zu\r\n\r\n",
                             STR_ARG(status), body.n));
    remote_send(&host.call, body);
}

static bool mock_turn(void)
{
    const int fd = remote_is_up(&host.call) ? -1 : accept(host.server_socket, NULL, NULL);
    struct arena *a = &host.steps.arena;
    bool has_moved = fd >= 0;
    struct message m;
    struct str text;
    struct err err;

    if (fd >= 0)
        remote_open(&host.call, fd);
    has_moved |= remote_transfer(&host.call);
    if (remote_take_head(&host.call, a, &text))
        mock_answer(text);
    has_moved |= remote_transfer(&host.session);
    while (remote_take_frame(&host.session, a, &text)) {
        fuzz_trace(STR("message"), text);
        if (message_decode(text, MESSAGE_FROM_AGENT, a, &m, &err) || m.type == MESSAGE_UNKNOWN)
            fail_msg("%.*s", STR_ARG(text));
    }
    return has_moved;
}

/* ---- running ---- */

/* Move the clock, and run until nothing happens any more. */
static void host_pass(int64_t ms)
{
    loop_advance(host.state->loop, ms);
    loop_advance(worker->loop, ms);
    for (int quiet = 0; quiet < QUIET_TURNS && !host.has_stopped; quiet++) {
        if (mock_turn())
            quiet = 0;
        if (remote_transfer(&host.client))
            quiet = 0;
        loop_turn(host.state->loop, 0);
        loop_turn(worker->loop, 0);
    }
}

static void mock_say(struct str message)
{
    char hex[RESOURCE_SUM_HEX], now[STR_UINT_MAX];
    struct resource_sum sum = {0};

    if (host.parts->link && str_contains(message, "$SUM")) {
        resource_sum_add_all(&sum, &host.parts->link->pending);
        resource_sum_print(&sum, hex);
        message = steps_substitute(&host.steps, message, "$SUM", str_from(hex));
    }
    message = steps_substitute(&host.steps, message, "$NOW",
                               str_of_uint((uint64_t)loop_wall_ms(host.state->loop), now));
    remote_send_frame(&host.session, message);
    host_pass(1);
}

static void mock_configure(void)
{
    remote_send_frame(&host.session, STR("{\"type\":\"registered\"}"));
    remote_send_frame(&host.session, STR("{\"type\":\"welcome\",\"epoch\":\"e\",\"reset\":true,"
                                         "\"features\":[\"propagation\"]}"));
    mock_say(
        STR("{\"type\":\"changes\",\"items\":[{\"key\":\"mesh\",\"value\":{"
            "\"trustDomain\":\"cluster.local\",\"domain\":\"cluster.local\","
            "\"rootNamespace\":\"istio-system\"}},"
            "{\"key\":\"service/default/web.default.svc.cluster.local\",\"value\":{"
            "\"namespace\":\"default\",\"name\":\"web\","
            "\"fqdn\":\"web.default.svc.cluster.local\",\"vip4\":\"240.240.0.1\",\"ports\":[{"
            "\"name\":\"http\",\"number\":80,\"targetPort\":8080,\"protocol\":\"HTTP\"}]}}]}"));
    mock_say(STR("{\"type\":\"commit\",\"seq\":1,\"revision\":1,\"sum\":\"$SUM\"}"));
}

static struct str with_json_text(struct str step, const char *name, const struct buf *text)
{
    struct buf quoted;

    buf_init(&quoted, SIZE_MAX);
    buf_json(&quoted, buf_str(text));
    step = steps_substitute(&host.steps, step, name, buf_str(&quoted));
    buf_done(&quoted);
    return step;
}

/* Take one of the shared steps. Any other is ignored. */
static void host_step(struct str step)
{
    if (str_starts(step, STR("{"))) {
        mock_say(step);
    } else if (step_is(&step, "configure")) {
        mock_configure();
    } else if (step_is(&step, "reply")) {
        step = with_json_text(step, "$CERTIFICATE", &joined.chains[0]);
        host.reply = with_json_text(step, "$ROOTS", &joined.roots);
    } else if (step_is(&step, "wait")) {
        host_pass(step_ms(step));
    }
}

static bool host_next_step(struct str *out)
{
    return !host.has_stopped && steps_next(&host.steps, out);
}

static void check_json(struct str text)
{
    struct node *root;
    struct err err;

    if (json_read(text, &host.steps.arena, &root, &err))
        fail_msg("%s: %.*s", err.text, STR_ARG(text));
}

/* Send "METHOD TARGET BODY" in place of the former request. Returns the status, or 0 if the
 * response waits. It must be no internal error, hold no key, and be JSON if it says so. */
static inline uint64_t host_request(int fd, struct str step)
{
    const struct str method = fuzz_until(&step, ' '), target = fuzz_until(&step, ' ');
    struct arena *a = &host.steps.arena;
    const char *connection = str_starts(target, STR("/tunnel?"))
                                 ? "upgrade\r\nUpgrade: " FETCH_TUNNEL_PROTOCOL
                                 : "close";
    struct str head, body;

    remote_open(&host.client, fd);
    remote_send(&host.client, arena_printf(a,
                                           "%.*s %.*s HTTP/1.1\r\nHost: localhost\r\n"
                                           "Connection: %s\r\nContent-Length: %zu\r\n\r\n",
                                           STR_ARG(method), STR_ARG(target), connection, step.n));
    remote_send(&host.client, step);
    host_pass(0);
    if (!remote_take_head(&host.client, a, &head))
        return 0;
    body = buf_str(&host.client.in);
    fuzz_trace(target, arena_printf(a, "%.3s %.*s", head.p + 9, STR_ARG(body)));
    CHECK(!str_starts(head, STR("HTTP/1.1 500")) && !str_contains(body, "PRIVATE KEY-----"));
    if (body.n > 0 && host.client.has_ended && str_contains(head, "json\r\n"))
        check_json(body);
    return str_uint_or_zero(str_sub(head, 9, 3), 599);
}

static inline int host_dial(const char *name, int type)
{
    return unix_connect(host_path(name), type | SOCK_NONBLOCK, &(struct err){0});
}

static void check_page(struct str name)
{
    struct buf text;

    buf_init(&text, SIZE_MAX);
    CHECK(admin_write_page(host.parts, name, &text));
    check_json(buf_str(&text));
    buf_done(&text);
}

/* One process starts many agents, and a filter cannot be removed. */
int __wrap_confinement_apply(const struct agent_settings *s, struct agent_confinement *out,
                             struct err *err)
{
    (void)s;
    (void)out;
    (void)err;
    return 0;
}

/* The handlers of libFuzzer and of the sanitizers stay. */
void __wrap_crash_install(const char *program)
{
    (void)program;
}

int __wrap_crypto_start(unsigned threads, unsigned queue_max, struct err *err)
{
    (void)threads;
    return __real_crypto_start(0, queue_max, err);
}

void __wrap_loop_post(struct loop *l, struct post *p)
{
    __real_loop_post(l, p);
    posts++;
}

/* The result of the thread always arrives in the next turn. */
struct offload *__wrap_offload_start(struct loop *l, const struct offload_job *job,
                                     int64_t deadline_ms, offload_fn *done, void *owner)
{
    const unsigned before = posts;
    struct offload *o = __real_offload_start(l, job, deadline_ms, done, owner);

    while (posts == before)
        usleep(20);
    return o;
}

struct admin *__wrap_admin_new(struct agent_parts *a, struct err *err)
{
    host.parts = a;
    host.state = a->state;
    a->state->settings.admin = joined.admin;
    inherit_add(&a->state->inherited, dup(joined.admin_socket));
    return __real_admin_new(a, err);
}

/* Each port at the host's address gets one socket, to which nobody connects. The proxy asks until
 * there is no other. */
int __wrap_inherit_take(struct inherit *in, int type, const struct addr *at)
{
    static const struct addr own = {.family = 4, .ip = {192, 0, 2, 5}};

    if (type != SOCK_STREAM || !addr_same_ip(at, &own))
        return __real_inherit_take(in, type, at);
    host.has_given_socket = !host.has_given_socket;
    return host.has_given_socket ? dup(joined.service_socket) : -1;
}

void __wrap_loop_stop(struct loop *l)
{
    host.has_stopped |= host.state && l == host.state->loop;
}

void __wrap_loop_run(struct loop *l)
{
    CHECK(l == host.state->loop && !host.state->capture);
    host_pass(1);
    host_pass(1);
    host.play();
    if (host.parts->admin) {
        check_page(STR("status"));
        check_page(STR("config_dump"));
    }
}

/* Start the agent, call `play` in place of its loop, and end it. Returns its exit code. */
static int host_run(void (*play)(void))
{
    static const struct flag flags[] = {
        {.name = "config-dir"}, {.name = "state-dir"}, {.name = "socket"}};
    const struct args args = {.given = {{&flags[0], host.dir},
                                        {&flags[1], host.dir},
                                        {&flags[2], host_path("agent.sock").p}},
                              .given_count = COUNT(flags)};
    int code;

    host.play = play;
    host.has_stopped = false;
    code = agent_run(&args);
    host.parts = NULL;
    host.state = NULL;
    remote_close(&host.call);
    remote_close(&host.session);
    remote_close(&host.client);
    return code;
}

/* ---- the folder ---- */

static void join_once(void)
{
    struct key *key = key_new();
    struct pki_world w;

    isolation_folder = "/tmp/weft-ca-test-";
    pki_world_init(&w, "cluster.local");
    key_pem(key, joined.key);
    for (size_t i = 0; i < COUNT(identities); i++) {
        buf_init(&joined.chains[i], SIZE_MAX);
        pki_world_chain(&w, key, identities[i].uri, w.now_ms, &joined.chains[i], NULL);
    }
    buf_init(&joined.roots, SIZE_MAX);
    buf_add(&joined.roots, ca_roots_pem(w.ca));
    key_free(key);
    pki_world_done(&w);
    joined.service_socket = isolation_listen(&(struct addr){0});
    joined.admin_socket = isolation_listen(&joined.admin);
}

static void host_write(const char *name, struct str text)
{
    const int fd = __wrap_open(host_path(name).p, O_WRONLY | O_CREAT | O_CLOEXEC);

    CHECK(fd >= 0 && write(fd, text.p, text.n) == (ssize_t)text.n);
    close(fd);
}

static void host_write_files(void)
{
    struct arena *a = &host.steps.arena;

    CHECK(mkdir(host_path("agent").p, 0700) == 0 && mkdir(host_path("services.d").p, 0700) == 0);
    host_write("agent.ini", STR("[agent]\naddress = 192.0.2.5\nworkers = 1\ncapture = off\n"
                                "dns = off\nmetrics = off\nhealth = off\naccess_log = off\n"
                                "shed_load = off\n"));
    host_write("services.d/all.ini",
               STR("[service web]\nport = 8080\nservice_port = 80\nprotocol = http\n"
                   "listen = 192.0.2.5:9080\n"
                   "[service job]\nport = 8081\nlisten = 192.0.2.5:9081\naccount = web\n"
                   "check = heartbeat 30s\n"));
    host_write("agent/agent.json",
               STR("{\"hostId\":\"01HOST\",\"name\":\"one\",\"trustDomain\":\"cluster.local\","
                   "\"domain\":\"cluster.local\",\"rootNamespace\":\"istio-system\","
                   "\"servers\":[\"192.0.2.1:15012\"]}"));
    host_write("agent/roots.pem", buf_str(&joined.roots));
    for (size_t i = 0; i < COUNT(identities); i++) {
        host_write(arena_printf(a, "agent/%s.key", identities[i].file).p, str_from(joined.key));
        host_write(arena_printf(a, "agent/%s.crt", identities[i].file).p,
                   buf_str(&joined.chains[i]));
    }
}

static int host_listen(const char *name, int type)
{
    const int fd = unix_listen(host_path(name), type | SOCK_NONBLOCK, 0600, 64, &(struct err){0});

    CHECK(fd >= 0);
    return fd;
}

static void host_open(const uint8_t *data, size_t size)
{
    if (joined.roots.n == 0)
        join_once();
    daemon_begin();
    host = (struct host){.dir = "/tmp/weft-agent-XXXXXX", .reply = STR("503")};
    CHECK(mkdtemp(host.dir));
    isolation_folder = host.dir;
    steps_init(&host.steps, data, size);
    host_write_files();
    host.server_socket = host_listen("server.sock", SOCK_STREAM);
}

static void host_close(void)
{
    close(host.server_socket);
    steps_done(&host.steps);
    CHECK_INT(file_remove_tree(host.dir, &(struct err){0}), 0);
    /* An agent that stops leaves the two sockets of a hand-over to its exit. */
    CHECK(daemon_end() <= (process.stop_requests > 0 ? 2u : 0u));
}
