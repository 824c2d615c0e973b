/* The calls and answers of another server. Each input gets a new server with one host. Its store
 * lists the other one as etcd would, and their two links have no TLS. The steps (steps.h) are:
 *
 *     call ROUTE BODY          the other server calls
 *     answer ROUTE BODY        it answers the open calls of this route, and later ones
 *     refuse ROUTE MEMBERS     likewise, with these members of an error in the head
 *     in ENVELOPE              any message on the link that it has dialled
 *     out ENVELOPE             any message on the other link
 *     raw BYTES                bytes on the first, without a frame
 *     close                    both links break
 *     follow, lead             it becomes the writer, or ceases to be
 *     api METHOD TARGET BODY   a request of root, which stays open until the next one
 *     {...}                    a message of the host's agent
 *     wait ms=N                time passes
 *
 * $HOST is the ID of the host, and $NOW the time. The server sends only valid
 * messages to the other server and to the agent, answers no call twice, and changes its store only
 * as the writer.
 */
#include "test/fuzz/isolation.h"

#include "cmd/server/peers/peers_parts.h"
#include "mesh/catalog/message.h"
#include "mesh/os/unix_socket.h"
#include "proxy/rpc/fetch.h"
#include "test/fuzz/daemon.h"
#include "test/fuzz/remote.h"
#include "test/fuzz/steps.h"
#include "test/unit/fixtures/server_world.h"

#define QUIET_TURNS 4
#define OPEN_MAX    64u

struct reply {
    struct str members, body;
};

static struct pair {
    struct server_world m;
    struct store_server servers[2]; /* this one, the other */
    bool is_shared;
    struct steps steps;
    struct str host;
    int listener; /* of the other server */
    struct remote in, out, agent, client;
    bool in_has_head, out_has_head, agent_has_head;
    void (*accept_link)(struct serve_request *r);

    struct map replies; /* by route */
    struct {
        struct str route, number; /* empty: the place is free */
    } open[OPEN_MAX];             /* calls to the other server */
    size_t call_count;
    bool is_awaited[STEPS_MAX + 1]; /* calls of the other server, by the number of their step */
    bool has_unnumbered;            /* it may have made others */
} pair;

__typeof__(store_is_shared) __wrap_store_is_shared;
__typeof__(store_servers) __wrap_store_servers;
__typeof__(store_writer) __wrap_store_writer;
__typeof__(store_server_id) __wrap_store_server_id;
__typeof__(serve_listen_tcp) __wrap_serve_listen_tcp;
__typeof__(serve_new) __real_serve_new, __wrap_serve_new;
__typeof__(serve_set_tls) __wrap_serve_set_tls;
__typeof__(fetch_start) __real_fetch_start, __wrap_fetch_start;
__typeof__(storage_write_status) __real_storage_write_status, __wrap_storage_write_status;
__typeof__(storage_metrics) __real_storage_metrics, __wrap_storage_metrics;
__typeof__(storage_move_to_sqlite) __wrap_storage_move_to_sqlite;

static struct str path_of(const char *name)
{
    return arena_printf(&pair.steps.arena, "%s/%s", pair.m.w.dir, name);
}

static void dial(struct remote *r, const char *name, struct str request)
{
    remote_open(r, unix_connect(path_of(name), SOCK_STREAM, &pair.m.w.err));
    remote_send(r, request);
}

/* ---- in place of etcd and TLS ---- */

bool __wrap_store_is_shared(const struct store *s)
{
    return pair.is_shared && s == pair.m.w.store;
}

size_t __wrap_store_servers(const struct store *s, const struct store_server **out)
{
    *out = pair.servers;
    return __wrap_store_is_shared(s) ? COUNT(pair.servers) : 0;
}

const struct store_server *__wrap_store_writer(const struct store *s)
{
    return __wrap_store_is_shared(s) ? &pair.servers[pair.servers[1].is_writer] : NULL;
}

const char *__wrap_store_server_id(const struct store *s)
{
    return __wrap_store_is_shared(s) ? pair.servers[0].id : "";
}

/* These three would need the client of etcd. */
void __wrap_storage_write_status(struct storage *st, struct json_writer *w)
{
    pair.is_shared = false;
    __real_storage_write_status(st, w);
    pair.is_shared = true;
}

void __wrap_storage_metrics(struct storage *st, struct buf *out)
{
    pair.is_shared = false;
    __real_storage_metrics(st, out);
    pair.is_shared = true;
}

int __wrap_storage_move_to_sqlite(struct storage *st, struct err *err)
{
    (void)st;
    return err_set(err, ERR_DENIED, "a fuzzer has no etcd to leave");
}

int __wrap_serve_listen_tcp(const struct addr *at, struct err *err)
{
    (void)at;
    return serve_listen_unix(path_of("link.sock").p, 0600, err);
}

static void accept_as_server(struct serve_request *r)
{
    r->peer_uri = STR("spiffe://cluster.local/weft/server");
    pair.accept_link(r);
}

struct serve *__wrap_serve_new(struct loop *l, int fd, const struct serve_options *o,
                               struct err *err)
{
    struct serve_options plain = *o;

    if (o->owner == pair.m.state.peers) {
        pair.accept_link = o->handle;
        plain.handle = accept_as_server;
    }
    return __real_serve_new(l, fd, &plain, err);
}

void __wrap_serve_set_tls(struct serve *s, struct tls_context *tls)
{
    (void)s;
    (void)tls;
}

struct fetch *__wrap_fetch_start(struct loop *l, const struct fetch_request *r, fetch_fn *done,
                                 void *arg)
{
    struct fetch_request plain = *r;

    if (str_eq(r->path, STR(PEERS_PATH))) {
        plain.server = (struct fetch_server){.unix_path = path_of("other.sock").p};
        plain.tls = NULL;
    }
    return __real_fetch_start(l, &plain, done, arg);
}

static void set_writer(bool is_self)
{
    pair.servers[0].is_writer = is_self;
    pair.servers[1].is_writer = !is_self;
    store_set_role(pair.m.w.store, is_self, false);
}

/* ---- the other server ---- */

static void send_envelope(struct remote *link, struct str head, struct str body)
{
    struct buf text;

    buf_init(&text, SIZE_MAX);
    buf_printf(&text, "{%.*s}\n", STR_ARG(head));
    buf_add(&text, body);
    remote_send_frame(link, buf_str(&text));
    buf_done(&text);
}

static bool take_envelope(struct remote *link, struct envelope *out)
{
    struct str text;

    if (!remote_take_frame(link, &pair.steps.arena, &text))
        return false;
    fuzz_trace(link == &pair.in ? STR("in") : STR("out"), text);
    WORLD_OK(&pair.m.w, envelope_read(text, &pair.steps.arena, out, &pair.m.w.err));
    return true;
}

static void read_answers(void)
{
    struct envelope e;
    struct str head;

    if (!pair.in_has_head && remote_take_head(&pair.in, &pair.steps.arena, &head))
        pair.in_has_head = str_starts(head, STR("HTTP/1.1 101"));
    while (pair.in_has_head && take_envelope(&pair.in, &e)) {
        const uint64_t number = str_uint_or_zero(node_text(e.head, "number"), STEPS_MAX);

        if (!str_eq(node_text(e.head, "type"), STR("answer")))
            continue;
        CHECK(pair.is_awaited[number] || pair.has_unnumbered);
        pair.is_awaited[number] = false;
    }
}

static void read_calls(void)
{
    const int fd = remote_is_up(&pair.out) ? -1 : accept(pair.listener, NULL, NULL);
    struct envelope e;
    struct str head;

    if (fd >= 0) {
        remote_open(&pair.out, fd);
        pair.out_has_head = false;
    }
    if (!pair.out_has_head && remote_take_head(&pair.out, &pair.steps.arena, &head)) {
        pair.out_has_head = true;
        remote_send(&pair.out, STR("HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\n"
                                   "Upgrade: " PEERS_PROTOCOL "\r\n\r\n"));
        send_envelope(&pair.out, STR("\"type\":\"beat\",\"well\":true"), STR_NONE);
    }
    while (pair.out_has_head && take_envelope(&pair.out, &e)) {
        const size_t i = pair.call_count % OPEN_MAX;

        pair.open[i].route = node_text(e.head, "route");
        pair.open[i].number = node_text(e.head, "number");
        pair.call_count += pair.open[i].route.n > 0;
    }
}

static void answer_calls(void)
{
    for (size_t i = 0; i < MIN(pair.call_count, OPEN_MAX); i++) {
        const struct str route = pair.open[i].route;
        const struct reply *r = route.n > 0 ? map_get(&pair.replies, route) : NULL;

        if (!r)
            continue;
        send_envelope(&pair.out,
                      arena_printf(&pair.steps.arena, "\"type\":\"answer\",\"number\":%.*s,%.*s",
                                   STR_ARG(pair.open[i].number), STR_ARG(r->members)),
                      r->body);
        pair.open[i].route = STR_NONE;
    }
}

static void read_messages(void)
{
    struct arena *a = &pair.steps.arena;
    struct message m;
    struct str text;

    if (!pair.agent_has_head && remote_take_head(&pair.agent, a, &text))
        pair.agent_has_head = str_starts(text, STR("HTTP/1.1 101"));
    while (pair.agent_has_head && remote_take_frame(&pair.agent, a, &text)) {
        fuzz_trace(STR("message"), text);
        if (message_decode(text, MESSAGE_FROM_SERVER, a, &m, &pair.m.w.err))
            fail_msg("%.*s", STR_ARG(text));
    }
}

/* Move the clock, and run until nothing happens any more. A call that is answered without effect
 * may be repeated at once, so only some rounds have answers. */
static void pass(int64_t ms)
{
    struct remote *const all[] = {&pair.in, &pair.out, &pair.agent, &pair.client};

    loop_advance(pair.m.state.loop, ms);
    for (int quiet = 0, round = 0; quiet < QUIET_TURNS; quiet++, round++) {
        if (round < 4 * QUIET_TURNS)
            answer_calls();
        for (size_t i = 0; i < COUNT(all); i++)
            quiet = remote_transfer(all[i]) ? 0 : quiet;
        read_answers();
        read_calls();
        read_messages();
        loop_turn(pair.m.state.loop, 0);
    }
}

/* ---- steps ---- */

static struct remote *inbound_link(void)
{
    if (remote_is_up(&pair.in))
        return &pair.in;
    pair.in_has_head = false;
    dial(&pair.in, "link.sock",
         arena_printf(&pair.steps.arena,
                      "GET " PEERS_PATH " HTTP/1.1\r\nHost: weft\r\nConnection: upgrade\r\n"
                      "Upgrade: " PEERS_PROTOCOL "\r\nweft-from: b\r\nweft-to: a\r\n"
                      "weft-epoch: %s\r\n\r\n",
                      store_epoch(pair.m.w.store)));
    pass(0);
    return &pair.in;
}

static struct remote *agent_link(void)
{
    struct sender agent = sender_host(&pair.m, pair.host);

    if (remote_is_up(&pair.agent))
        return &pair.agent;
    pair.agent_has_head = false;
    agent.fields = "Upgrade: weft-sync/1\r\n";
    dial(&pair.agent, "api.sock",
         server_request(&pair.m, agent, "GET", "/v1/agent/stream", STR("")));
    pass(0);
    return &pair.agent;
}

static void call(struct str step)
{
    const struct str route = fuzz_until(&step, ' ');

    pair.is_awaited[pair.steps.count] = true;
    send_envelope(inbound_link(),
                  arena_printf(&pair.steps.arena,
                               "\"type\":\"call\",\"number\":%zu,\"route\":\"%.*s\"",
                               pair.steps.count, STR_ARG(route)),
                  step);
}

static void set_reply(struct str step, bool is_error)
{
    const struct str route = fuzz_until(&step, ' ');
    struct reply *r = ARENA_NEW(&pair.steps.arena, struct reply);

    *r = is_error ? (struct reply){.members = step} : (struct reply){STR("\"seq\":1"), step};
    map_put(&pair.replies, route, r);
}

static void end_request(void)
{
    if (pair.client.is_open)
        fuzz_trace(STR("response"), buf_str(&pair.client.in));
    remote_close(&pair.client);
}

static void begin_request(struct str step)
{
    const char *method = str_cstr(arena_str(&pair.steps.arena, fuzz_until(&step, ' ')));
    const char *target = str_cstr(arena_str(&pair.steps.arena, fuzz_until(&step, ' ')));

    end_request();
    dial(&pair.client, "api.sock", server_request(&pair.m, SENDER_ROOT, method, target, step));
}

static void take_step(struct str step)
{
    pair.has_unnumbered |= str_starts(step, STR("in ")) || str_starts(step, STR("raw "));
    if (str_starts(step, STR("{"))) {
        remote_send_frame(agent_link(), step);
    } else if (step_is(&step, "call")) {
        call(step);
    } else if (step_is(&step, "answer")) {
        set_reply(step, false);
    } else if (step_is(&step, "refuse")) {
        set_reply(step, true);
    } else if (step_is(&step, "in")) {
        remote_send_frame(inbound_link(), step);
    } else if (step_is(&step, "out")) {
        remote_send_frame(&pair.out, step);
    } else if (step_is(&step, "raw")) {
        remote_send(inbound_link(), step);
    } else if (step_is(&step, "close")) {
        remote_close(&pair.in);
        remote_close(&pair.out);
    } else if (str_eq(step, STR("follow")) || str_eq(step, STR("lead"))) {
        set_writer(str_eq(step, STR("lead")));
    } else if (step_is(&step, "api")) {
        begin_request(step);
    }
}

static void open_pair(const uint8_t *data, size_t size)
{
    pair = (struct pair){
        .servers = {{"a", "control", "192.0.2.1:15013", WEFT_VERSION, .is_self = true},
                    {"b", "other", "192.0.2.2:15013", WEFT_VERSION, .is_self = false}}};
    steps_init(&pair.steps, data, size);
    map_init(&pair.replies);
    isolation_folder = "/tmp/weft-store-"; /* until the rest of its name is known */
    server_open(&pair.m);
    isolation_folder = pair.m.w.dir;
    log_level = LOG_INFO;
    pair.host = server_add_host(&pair.m, "one", "web");
    pair.listener =
        unix_listen(path_of("other.sock"), SOCK_STREAM | SOCK_NONBLOCK, 0600, 8, &pair.m.w.err);
    pair.is_shared = true;
    set_writer(true);
    inbound_link();
    CHECK(pair.in_has_head && peers_at(pair.m.state.peers, 1)->is_reachable);
}

static void close_pair(void)
{
    end_request();
    remote_close(&pair.in);
    remote_close(&pair.out);
    remote_close(&pair.agent);
    close(pair.listener);
    server_close(&pair.m);
    map_done(&pair.replies);
    steps_done(&pair.steps);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    char now[STR_UINT_MAX];
    struct str step;

    daemon_begin();
    open_pair(data, size);
    while (steps_next(&pair.steps, &step)) {
        const int64_t seq = store_seq(pair.m.w.store);

        step = steps_substitute(&pair.steps, step, "$HOST", pair.host);
        step = steps_substitute(&pair.steps, step, "$NOW",
                                str_of_uint((uint64_t)loop_wall_ms(pair.m.state.loop), now));
        take_step(step);
        pass(step_is(&step, "wait") ? step_ms(step) : 60); /* publishing waits 50 ms */
        CHECK(pair.servers[0].is_writer || store_seq(pair.m.w.store) == seq);
    }
    close_pair();
    CHECK_INT(daemon_end(), 0);
    return 0;
}
