/* Consul's API at an agent, and its relay to a mock of the previous Consul. A line is one of:
 *
 *     USER METHOD TARGET BODY   a request of "root", or of a user who may not write
 *     previous STATUS BODY      what the mock answers from now on; as the first line, it sets
 *                               consul_previous
 *     wait                      a minute passes
 *
 * Only an accepted write of root changes the services, and they are the same after a restart. */
#include "cmd/agent/health/drains.h"
#include "cmd/agent/health/health.h"
#include "cmd/agent/health/probe.h"
#include "cmd/agent/local/parts.h"
#include "proxy/rpc/serve.h"
#include "test/fuzz/isolation.h"

#include "cmd/agent/disk/state_file.h"
#include "cmd/agent/health/audit_queue.h"
#include "cmd/agent/health/readiness.h"
#include "cmd/agent/state/uplink.h"
#include "cmd/modules/consul/agent/settings.h"
#include "mesh/format/json.h"
#include "mesh/os/file.h"
#include "mesh/os/problems.h"
#include "mesh/os/resolver.h"
#include "mesh/os/sockdiag.h"
#include "test/fuzz/value_mutator.h"
#include "test/unit/fixtures/listing_world.h"

#define INPUT_BYTES_MAX 16000u /* so that no send blocks */
#define LINES_MAX       16
#define TURNS_MAX       20 /* after which a client gives up */
#define PATIENCE_MS     60000

/* What lasts for all inputs. */
static struct world fleet;
static struct listings *listings;
static struct addr api_address, mock_address;
static int api_socket, mock_socket;

static struct host {
    struct agent_state state;
    struct agent_parts parts;
    struct uplink uplink;
    struct probe_tools tools;
    void *consul;
    struct audit_queue *audit;
    struct serve *mock;
    struct str mock_answer;
    uint32_t client_uid;
    struct arena arena;
    char dir[32];
} host;

__typeof__(sockdiag_find_marked) __wrap_sockdiag_find_marked;
__typeof__(agent_step_port) __wrap_agent_step_port;
__typeof__(health_tools) __wrap_health_tools;
__typeof__(drains_audit) __wrap_drains_audit;

const struct probe_tools *__wrap_health_tools(const struct health *h)
{
    (void)h;
    return &host.tools;
}

struct audit_queue *__wrap_drains_audit(const struct drains *d)
{
    (void)d;
    return host.audit;
}

/* There is no proxy, so no port has connections. */
unsigned __wrap_agent_step_port(const struct agent_state *a, enum port_step step, uint16_t port)
{
    (void)a;
    (void)step;
    (void)port;
    return 0;
}

int __wrap_sockdiag_find_marked(struct sockdiag *d, const struct addr *local,
                                const struct addr *remote, struct sockdiag_socket *out,
                                uint32_t *mark, struct err *err)
{
    (void)d;
    (void)err;
    CHECK(addr_is_loopback(local) && addr_eq(remote, &api_address));
    *out = (struct sockdiag_socket){.inode = 1, .uid = host.client_uid};
    *mark = 0;
    return 1;
}

static void answer_as_consul(struct serve_request *r)
{
    struct str body = host.mock_answer;
    uint64_t status;

    if (!str_uint(fuzz_until(&body, ' '), 200, 599, &status))
        status = 500;
    serve_header(r, "x-consul-index", STR("7"));
    serve_answer(r, (unsigned)status, "application/json", body);
}

static void on_event(struct agent *a, enum agent_event event)
{
    (void)a;
    if (event == AGENT_SOURCE_CHANGED)
        (void)consul_agent.add_services(host.consul, false);
}

static void start_api(void)
{
    struct agent_state *a = &host.state;
    struct findings f;

    findings_init(&f, &host.arena);
    CHECK_INT(services_read(host.dir, &a->settings, &a->self.address, &host.arena, &a->local, &f),
              0);
    inherit_add(&a->inherited, dup(api_socket));
    host.parts.state = a;
    host.consul = consul_agent.open(&host.parts, &(struct err){0});
    (void)consul_agent.add_services(host.consul, true);
    consul_agent.on_event(host.consul, MODULE_STARTED);
}

static void host_open(bool has_previous)
{
    static const struct agent_hooks hooks = {.notify = on_event};
    static const struct serve_options mock = {.handle = answer_as_consul, .body_max = 1 << 20};
    static char ns[] = "default", name[] = "a";
    struct agent_state *a = &host.state;
    struct err err;

    host = (struct host){.dir = "/tmp/weft-consul-XXXXXX"};
    CHECK(mkdtemp(host.dir));
    isolation_folder = host.dir;
    arena_init(&host.arena);
    *a = (struct agent_state){.hooks = &hooks,
                              .loop = loop_new(&err),
                              .files = state_dir_new(host.dir),
                              .uplink = &host.uplink,
                              .member = {.ns = ns, .name = name},
                              .self.address = {.family = 4, .ip = {192, 0, 2, 5}},
                              .listings = listings};
    map_init(&a->refused);
    a->readiness = readiness_new(a, NULL);
    CHECK_INT(agent_settings_read(host.dir, host.dir, "s", NULL, &a->settings, &err), 0);
    host.audit = audit_queue_new(a);
    a->settings.marks.own = 0; /* a mark needs a capability */
    consul_settings(&a->settings)->api = api_address;
    consul_settings(&a->settings)->merges = has_previous;
    if (has_previous)
        consul_settings(&a->settings)->previous = mock_address;
    host.tools = (struct probe_tools){.loop = a->loop, .resolver = resolver_new(a->loop, NULL, 0)};
    host.mock = serve_new(a->loop, dup(mock_socket), &mock, &err);
    start_api();
}

static void host_close(void)
{
    struct agent_state *a = &host.state;
    struct err err;

    consul_agent.close(host.consul);
    audit_queue_free(host.audit);
    readiness_free(a->readiness);
    serve_free(host.mock);
    resolver_free(host.tools.resolver);
    loop_turn(a->loop, 0);
    loop_free(a->loop);
    inherit_done(&a->inherited);
    state_dir_free(a->files);
    agent_settings_done(&a->settings);
    map_done(&a->refused);
    arena_done(&host.arena);
    CHECK_INT(file_remove_tree(host.dir, &err), 0);
}

/* Send "METHOD TARGET BODY". Returns what arrives within TURNS_MAX turns and `wait_ms`. */
static struct str call(struct str line, int64_t wait_ms)
{
    static char response[1 << 18];
    const struct str method = fuzz_until(&line, ' '), target = fuzz_until(&line, ' ');
    const struct str request =
        arena_printf(&host.arena,
                     "%.*s %.*s HTTP/1.1\r\nHost: localhost\r\nConnection: "
                     "close\r\nX-Consul-Token: t\r\nContent-Length: %zu\r\n\r\n%.*s",
                     STR_ARG(method), STR_ARG(target), line.n, STR_ARG(line));
    const int64_t end_ms = test_real_ms() + wait_ms;
    const int fd = isolation_dial(&api_address);
    size_t size = 0;
    ssize_t n = -1;

    CHECK_INT(send(fd, request.p, request.n, MSG_NOSIGNAL), request.n);
    for (int i = 0; n != 0 && (i < TURNS_MAX || test_real_ms() < end_ms); i++) {
        loop_turn(host.state.loop, 0);
        n = recv(fd, response + size, sizeof(response) - size, MSG_DONTWAIT);
        size += n > 0 ? (size_t)n : 0;
    }
    close(fd);
    return arena_str(&host.arena, (struct str){response, size});
}

static const struct node *read_services(void)
{
    const struct str response = call(STR("GET /v1/agent/services"), PATIENCE_MS);
    struct node *root = NULL;
    struct err err;
    size_t at = 0;

    CHECK(str_starts(response, STR("HTTP/1.1 200")) && str_find(response, STR("\r\n\r\n"), &at));
    CHECK_INT(json_read(str_sub(response, at, response.n), &host.arena, &root, &err), 0);
    return root;
}

static void pass(int64_t ms)
{
    loop_advance(host.state.loop, ms);
    for (int i = 0; i < 5; i++)
        loop_turn(host.state.loop, 0);
}

static void check_request(bool is_root, struct str line)
{
    const struct node *before = read_services();
    struct str response;

    host.client_uid = is_root ? 0 : 1000;
    response = call(line, 0);
    fuzz_trace(line, response);
    if (!is_root || str_starts(line, STR("GET ")) || str_starts(response, STR("HTTP/1.1 4")))
        CHECK(node_eq(before, read_services()));
    pass(300);
}

static void check_restart(void)
{
    const struct node *before = read_services();
    struct problems p = {0};

    consul_agent.problems(host.consul, &p);
    problems_done(&p);
    consul_agent.on_event(host.consul, MODULE_RETIRE);
    consul_agent.close(host.consul);
    start_api();
    CHECK(node_eq(before, read_services()));
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct str rest = {(const char *)data, MIN(size, INPUT_BYTES_MAX)};

    if (!listings) {
        world_init(&fleet, "");
        add_fleet(&fleet);
        listings = listings_of(&fleet);
        api_socket = isolation_listen(&api_address);
        mock_socket = isolation_listen(&mock_address);
    }
    host_open(str_starts(rest, STR("previous")));
    for (int i = 0; i < LINES_MAX && rest.n > 0; i++) {
        struct str line = fuzz_until(&rest, '\n');
        const struct str word = fuzz_until(&line, ' ');

        if (str_eq(word, STR("previous")))
            host.mock_answer = line;
        else if (str_eq(word, STR("wait")))
            pass(60000);
        else
            check_request(str_eq(word, STR("root")), line);
    }
    check_restart();
    host_close();
    return 0;
}
