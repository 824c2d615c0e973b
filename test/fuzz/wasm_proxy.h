/* A proxy with a WebAssembly extension, between a client and an application. The fuzzer is the
 * module's process. The first step (steps.h) may have these words:
 *
 *     network   the module sees connections, and not requests
 *     open      its failStrategy is FAIL_OPEN
 *     twice     it is on the listener twice
 *
 * The cluster "app" is the application, and "other" is for the module's calls. Further steps:
 *
 *     client BYTES, app BYTES, other BYTES   that party sends; ~ stands for CR LF
 *     close PARTY                            it closes its connection
 *     wait ms=N                              time passes
 *
 * Every event is a valid frame. The first head that each party gets has no bare CR or LF, no NUL
 * and no second length. At the end, no buffer or descriptor remains.
 */
#pragma once

#include "test/fuzz/daemon.h"

#include <netinet/tcp.h>

#include "cmd/modules/extensions/wasm/wasm_message.h"
#include "cmd/modules/extensions/wasm/wasm_store.h"
#include "mesh/os/file.h"
#include "mesh/os/inherit.h"
#include "mesh/os/unix_socket.h"
#include "mesh/snapshot/extension.h"
#include "proxy/proxy.h"
#include "test/fuzz/remote.h"
#include "test/fuzz/steps.h"
#include "test/fuzz/worker.h"
#include "test/unit/fixtures/snapshot_world.h"

#define QUIET_TURNS 3

enum party { APP, OTHER, CLIENT, PARTIES };

static const char *const party_names[PARTIES] = {"app", "other", "client"};

static struct addr proxy_address;
static int proxy_socket;

static struct rig {
    char dir[32];
    struct steps steps;
    struct loop *control;
    struct proxy *proxy;
    struct inherit inherited;
    int listeners[CLIENT];
    struct remote parties[PARTIES], module;
    bool is_checked[PARTIES];
    bool is_network, fails_open;
} rig;

/* The fuzzer defines it. `bytes` is the encoded frame. */
static void on_event(const struct wasm_frame *f, struct str bytes);

__typeof__(io_connect_socket) __wrap_io_connect_socket;
__typeof__(wasm_store_open) __wrap_wasm_store_open;
__typeof__(wasm_store_connect) __wrap_wasm_store_connect;

/* The real one needs a thread, and an application of another user. */
enum io_step __wrap_io_connect_socket(struct io *io, struct task *task, unsigned note_shift,
                                      struct str path)
{
    const int fd = unix_connect(path, SOCK_STREAM | SOCK_NONBLOCK, &(struct err){0});

    return io_connecting(io, task, note_shift, fd, fd < 0 ? errno : 0);
}

enum wasm_presence __wrap_wasm_store_open(struct wasm_store *s, const struct wasm_source *from,
                                          int *file, struct err *err)
{
    CHECK(s && from && err);
    *file = dup(proxy_socket); /* it is only passed on and closed */
    return WASM_PRESENT;
}

int __wrap_wasm_store_connect(struct wasm_store *s, struct str name, int file, struct err *err)
{
    int ends[2];

    CHECK(s && name.n > 0 && file >= 0);
    CHECK_INT(unix_pair(SOCK_STREAM | SOCK_NONBLOCK, ends, err), 0);
    remote_open(&rig.module, ends[0]);
    return ends[1];
}

static void check_head(struct str head)
{
    unsigned lengths = 0;

    while (head.n > 0) {
        const struct str line = fuzz_until(&head, '\n');

        CHECK(str_ends(line, STR("\r")) && !str_has(str_sub(line, 0, line.n - 1), '\r'));
        CHECK(!str_has(line, '\0'));
        lengths += str_starts_nocase(line, STR("content-length:")) ||
                   str_starts_nocase(line, STR("transfer-encoding:"));
    }
    CHECK(lengths <= 1);
}

static void connect_party(enum party p, int fd)
{
    remote_open(&rig.parties[p], fd);
    rig.is_checked[p] = rig.is_network && p != OTHER;
}

static bool party_turn(enum party p)
{
    const int fd = p == CLIENT ? -1 : accept(rig.listeners[p], NULL, NULL);
    struct remote *r = &rig.parties[p];
    struct str head;

    if (fd >= 0)
        connect_party(p, fd);
    if (!remote_transfer(r))
        return fd >= 0;
    if (r->in.n > 0)
        fuzz_trace(str_from(party_names[p]), buf_str(&r->in));
    /* The frames of HTTP/2 begin with a zero. */
    if (!rig.is_checked[p] && r->in.n > 0 && r->in.p[0] != 0 &&
        remote_take_head(r, &rig.steps.arena, &head)) {
        check_head(head);
        rig.is_checked[p] = true;
    }
    if (rig.is_checked[p])
        buf_clear(&r->in);
    return true;
}

static bool module_turn(void)
{
    const bool has_moved = remote_transfer(&rig.module);
    size_t n;

    while ((n = wasm_frame_bytes(buf_str(&rig.module.in))) > 0 && n <= rig.module.in.n) {
        const struct str bytes = remote_take(&rig.module, n, &rig.steps.arena);
        struct wasm_frame f;

        CHECK(wasm_read_frame(bytes, &f));
        on_event(&f, bytes);
    }
    CHECK(n <= WASM_FRAME_MAX);
    return has_moved;
}

/* Move the clock, and run until nothing happens any more. */
static void rig_pass(int64_t ms)
{
    loop_advance(worker->loop, ms);
    for (int quiet = 0; quiet < QUIET_TURNS; quiet++) {
        quiet = module_turn() ? 0 : quiet;
        for (enum party p = APP; p < PARTIES; p++)
            quiet = party_turn(p) ? 0 : quiet;
        loop_turn(worker->loop, 0);
    }
}

/* Take one of the shared steps. Any other only lets the proxy run. */
static void rig_step(struct str step)
{
    const bool closes = step_is(&step, "close");
    enum party p = APP;

    while (p < PARTIES && !step_is(&step, party_names[p]))
        p++;
    if (p == CLIENT && !remote_is_up(&rig.parties[p])) {
        connect_party(p, isolation_dial(&proxy_address));
        setsockopt(rig.parties[p].fd, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof(int));
    }
    if (p < PARTIES && closes)
        remote_close(&rig.parties[p]);
    else if (p < PARTIES)
        remote_send(&rig.parties[p], steps_substitute(&rig.steps, step, "~", STR("\r\n")));
    rig_pass(step_is(&step, "wait") ? step_ms(step) : 3);
}

static void add_cluster(struct snapshot *s, enum party p)
{
    struct cluster *c = cluster_part(party_names[p], CLUSTER_ENDPOINTS);
    const struct str path = arena_printf(&rig.steps.arena, "%s/%s", rig.dir, party_names[p]);

    cluster_endpoints(c, &(uint16_t){(uint16_t)(p + 1)}, 1, NULL);
    c->endpoints->endpoints[0].socket = path;
    rig.listeners[p] = unix_listen(path, SOCK_STREAM | SOCK_NONBLOCK, 0600, 8, &(struct err){0});
    CHECK(rig.listeners[p] >= 0);
    snapshot_add_cluster(s, c);
}

static void unref_extended(struct part *p)
{
    part_unref(((struct listener *)(void *)p)->extensions[0]);
    unref_listener(p);
}

static void apply_snapshot(struct str words)
{
    struct listener *l =
        listener_part(LISTENER_OUTBOUND, proxy_address.port, rig.is_network ? APP_TCP : APP_HTTP);
    struct extension *e = part_new(sizeof(*e));
    struct snapshot *s = snapshot_new();

    e->name = e->digest = STR("WasmPlugin default/fuzz");
    e->kind = EXTENSION_WASM;
    e->failure = rig.fails_open ? EXTENSION_PASSES : EXTENSION_RELOADS;
    e->module = (struct extension_module){.is_network = rig.is_network, .config = STR("{}")};
    l->part.unref_children = unref_extended;
    l->extensions = ARENA_ARRAY(&l->part.arena, 2, struct extension *);
    l->extensions[0] = l->extensions[1] = e;
    l->extension_count = str_has_word(words, STR("twice")) ? 2 : 1;
    l->default_host = STR("svc.test");
    listener_route(l, "app");
    listener_tcp(l, "app");
    add_cluster(s, APP);
    add_cluster(s, OTHER);
    snapshot_add_listener(s, l);
    snapshot_seal(s, NULL);
    proxy_apply(rig.proxy, s);
    snapshot_unref(s);
}

/* The first event comes with the next step. */
static void rig_open(const uint8_t *data, size_t size)
{
    struct proxy_options o = {.workers = 1,
                              .trust_local_addr = true,
                              .access_log_fd = -1,
                              .inherited = &rig.inherited,
                              .module_dir = rig.dir};
    struct str words = STR_NONE;
    struct err err;

    if (!proxy_socket) {
        proxy_socket = isolation_listen(&proxy_address);
        io_set_listener(proxy_socket);
    }
    daemon_begin();
    rig = (struct rig){.dir = "/tmp/weft-wasm-XXXXXX", .control = loop_new(&err)};
    CHECK(mkdtemp(rig.dir));
    isolation_folder = rig.dir;
    steps_init(&rig.steps, data, size);
    steps_next(&rig.steps, &words);
    rig.is_network = str_has_word(words, STR("network"));
    rig.fails_open = str_has_word(words, STR("open"));
    inherit_add(&rig.inherited, dup(proxy_socket));
    o.control = rig.control;
    o.outbound4 = proxy_address;
    rig.proxy = proxy_new(&o, &err);
    CHECK(rig.proxy);
    apply_snapshot(words);
}

static void rig_close(void)
{
    struct buf metrics;

    for (enum party p = APP; p < CLIENT; p++) {
        close(rig.listeners[p]);
        rig.listeners[p] = -1;
    }
    for (enum party p = APP; p < PARTIES; p++)
        remote_close(&rig.parties[p]);
    rig_pass(0);
    buf_init(&metrics, SIZE_MAX);
    proxy_metrics(rig.proxy, &metrics);
    buf_done(&metrics);
    proxy_free(rig.proxy);
    loop_free(rig.control);
    remote_close(&rig.module);
    inherit_done(&rig.inherited);
    steps_done(&rig.steps);
    CHECK_INT(file_remove_tree(rig.dir, &(struct err){0}), 0);
    CHECK_INT(bytes_pool_live(), 0);
    CHECK_INT(daemon_end(), 0);
}
