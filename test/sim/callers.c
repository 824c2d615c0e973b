#include "test/sim/callers.h"

#include "test/sim/judge.h"
#include "test/sim/mesh.h"
#include "test/sim/report.h"
#include "test/sim/system/interfaces.h"

#define TICK_MS    100 /* on average, between frequent calls */
#define CALM_TICKS 25
#define RARE_TICKS 100
#define TIMEOUT_S  10
#define CALL_MS    40 /* which most calls take at most */

static unsigned calls_open[ROUTES], streams_open[ROUTES];
static const enum host_id origins[] = {[CALLER_CLIENT] = CLIENT,
                                       [CALLER_VISITOR] = OUTSIDE,
                                       [CALLER_CONSUL] = CLIENT,
                                       [CALLER_STRANGER] = OUTSIDE};
static int64_t hurry_until_ms, rest_until_ms;
static bool are_rare;

/* Returns a socket that has sent the bytes, or has failed to. */
static int send_to(int type, struct addr to, struct str bytes)
{
    const struct timeval timeout = {.tv_sec = TIMEOUT_S};
    struct pollfd p = {.fd = sim_socket(AF_INET, type, 0), .events = POLLOUT};
    struct sockaddr_storage raw;
    const socklen_t size = addr_to_sockaddr(&to, &raw);

    sim_setsockopt(p.fd, SOL_SOCKET, SO_RCVTIMEO, &timeout, sizeof(timeout));
    sim_connect(p.fd, (struct sockaddr *)&raw, size);
    sim_poll(&p, 1, TIMEOUT_S * 1000);
    sim_send(p.fd, bytes.p, bytes.n, 0);
    return p.fd;
}

static struct addr parse_address(const char *address)
{
    struct addr a;

    if (!addr_parse(str_from(address), &a))
        abort();
    return a;
}

/* The address is the end of an answer with one record (RFC 1035, section 4.1). */
static bool resolve(const char *name, struct addr *out)
{
    uint8_t answer[512];
    struct buf query;
    ssize_t n;
    int fd;

    buf_init(&query, sizeof(answer));
    buf_add(&query, STR("\0\1\1\0\0\1\0\0\0\0\0\0"));
    buf_printf(&query, "%c%s\7default\3svc\7cluster\5local", (int)strlen(name), name);
    buf_add(&query, STR("\0\0\1\0\1"));
    fd = send_to(SOCK_DGRAM, parse_address(MESH_NAMESERVER ":53"), buf_str(&query));
    for (int i = 1;
         i < TIMEOUT_S && sim_poll(&(struct pollfd){.fd = fd, .events = POLLIN}, 1, 1000) == 0; i++)
        sim_send(fd, query.p, query.n, 0);
    n = sim_recv(fd, answer, sizeof(answer), MSG_DONTWAIT);
    sim_close(fd);
    buf_done(&query);
    if (n < 16 || answer[7] != 1)
        return false;
    memcpy(out->ip, answer + n - 4, 4);
    return true;
}

/* Returns a socket, or -1 if the name is not known. */
static int send_request(unsigned route, const char *kind)
{
    const struct route r = judge_route(route);
    const char *name = service_names[r.service];
    const char *path = text("/%s/%u/%lld", kind, route, (long long)system_now_ms());
    struct addr to = host_address(hosts[r.host], model_port(r.service, r.port));

    if (r.caller == CALLER_CLIENT && !resolve(name, &to))
        return -1;
    if (r.caller == CALLER_VISITOR) {
        to = host_address(hosts[EDGE], 80);
        name = text("%s.example.com", name);
    } else if (r.caller == CALLER_CONSUL) {
        to = parse_address(MESH_CONSUL_API);
        path = text("/v1/health/service/%s?passing", name);
        name = MESH_CONSUL_API;
    }
    return send_to(SOCK_STREAM, to,
                   str_from(text("GET %s HTTP/1.1\r\nHost: %s\r\n\r\n", path, name)));
}

static bool read_text(int fd, char *out, size_t size)
{
    const ssize_t n = sim_read(fd, out, size - 1);

    out[MAX(n, 0)] = '\0';
    return n > 0;
}

static int status_of(const char *response)
{
    return strncmp(response, "HTTP/1.1 ", 9) == 0 ? (int)strtol(response + 9, NULL, 10) : 0;
}

static void make_call(void *arg)
{
    const unsigned route = (unsigned)(uintptr_t)arg;
    const int64_t began_ms = system_now_ms();
    const int fd = send_request(route, "call");
    char response[8192];

    read_text(fd, response, sizeof(response));
    sim_close(fd);
    if (judge_route(route).caller == CALLER_CONSUL && !strstr(response, "\"Node\""))
        response[0] = '\0';
    judge_call(route, began_ms, status_of(response));
    calls_open[route]--;
}

static void keep_stream(void *arg)
{
    const unsigned route = (unsigned)(uintptr_t)arg;
    const int64_t began_ms = system_now_ms();
    const struct route r = judge_route(route);
    const int fd = send_request(route, "events");
    char data[1024];

    read_text(fd, data, sizeof(data));
    judge_call(route, began_ms, status_of(data));
    if (status_of(data) == 200) {
        while (read_text(fd, data, sizeof(data)) && strstr(data, "data:")) {
            /* After a rename, the rules of the new name apply. */
            if (r.caller == CALLER_STRANGER || strstr(data, text("data: %d", r.service)))
                judge_stream_data(route, began_ms);
        }
        judge_stream_end(route);
    }
    sim_close(fd);
    thread_sleep(2000);
    streams_open[route]--;
}

static unsigned ticks_between_calls(unsigned route)
{
    if (are_rare)
        return RARE_TICKS;
    if (system_now_ms() >= hurry_until_ms)
        return CALM_TICKS;
    return judge_route(route).caller <= CALLER_VISITOR && judge_outcome(route) != OUTCOME_REFUSED
               ? 1
               : 5;
}

static void use_route(unsigned route)
{
    if (calls_open[route] < 3 && system_random(ticks_between_calls(route)) == 0) {
        calls_open[route]++;
        thread_start(make_call, (void *)(uintptr_t)route);
    }
    if (!streams_open[route] && judge_outcome(route) == OUTCOME_SERVED &&
        judge_route(route).caller != CALLER_CONSUL &&
        (!are_rare || system_random(RARE_TICKS) == 0)) {
        streams_open[route]++;
        thread_start(keep_stream, (void *)(uintptr_t)route);
    }
}

static void run_host(void *host)
{
    for (;;) {
        thread_sleep((int64_t)system_random(2 * TICK_MS));
        while (system_now_ms() < rest_until_ms)
            thread_sleep(TICK_MS / 10);
        for (unsigned i = 0; i < ROUTES; i++) {
            if (judge_outcome(i) != OUTCOME_UNUSED && hosts[origins[judge_route(i).caller]] == host)
                use_route(i);
        }
    }
}

/* An agent uses its reserve only if no server answers. */
static void watch_reserve(void *arg)
{
    for (;; thread_sleep(400)) {
        const char *page;

        if (!judge_is_settled() || model.is_ejected[CLIENT] || system_now_ms() >= hurry_until_ms)
            continue;
        page = mesh_request(CLIENT, MESH_AGENT_API, "GET /status", "");
        if (judge_is_settled() && !strstr(page, "\"fromReserve\":[]"))
            report_finding("reserve-used-beside-server", "the client's /status has fromReserve");
    }
}

void callers_start(void)
{
    process_run(hosts[CLIENT], watch_reserve, NULL);
    process_run(hosts[CLIENT], run_host, hosts[CLIENT]);
    process_run(hosts[OUTSIDE], run_host, hosts[OUTSIDE]);
}

void callers_hurry(int64_t ms)
{
    hurry_until_ms = MAX(hurry_until_ms, system_now_ms() + ms);
}

void callers_set_rare(bool is_rare)
{
    are_rare = is_rare;
}

bool callers_are_rare(void)
{
    return are_rare;
}

void callers_try_new(void)
{
    bool has_promise = false;

    thread_sleep(1); /* a promise binds the calls that begin after it */
    for (unsigned i = 0; i < ROUTES; i++) {
        if (!judge_is_new(i) || (are_rare && system_random(2) == 0))
            continue;
        has_promise |= judge_outcome(i) != OUTCOME_ANY;
        calls_open[i]++;
        process_run(hosts[origins[judge_route(i).caller]], make_call, (void *)(uintptr_t)i);
    }
    if (has_promise)
        thread_sleep(CALL_MS);
}

struct lookup {
    const char *name;
    bool has_ended, is_found;
};

static void look_up(void *arg)
{
    struct lookup *l = arg;
    struct addr found;

    l->is_found = resolve(l->name, &found);
    l->has_ended = true;
}

bool callers_resolve(const char *name)
{
    struct lookup l = {.name = name};

    report_typed("client# getent hosts %s", name);
    process_run(hosts[CLIENT], look_up, &l);
    while (!l.has_ended)
        thread_sleep(2);
    return l.is_found;
}

void callers_rest(int64_t ms)
{
    rest_until_ms = system_now_ms() + ms;
}
