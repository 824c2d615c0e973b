#include "test/sim/programs.h"

#include "test/sim/judge.h"
#include "test/sim/mesh.h"
#include "test/sim/system/interfaces.h"

#define EVENT_MS 4000
#define WORK_MS  20 /* at most, for a call */

struct server {
    struct process *process;
    const struct instance *instance;
    enum build build;
    uint16_t port;
    int listener;
    unsigned errors, calls;
    bool spares_calls;
    int64_t started_ms;
};

static struct server servers[WEB_HOSTS][APPLICATIONS][PORTS];

static bool write_text(int fd, const char *s)
{
    return sim_write(fd, s, strlen(s)) > 0;
}

static bool read_request(int fd, char *request, size_t size)
{
    size_t used = 0;

    do {
        const ssize_t n = sim_read(fd, request + used, size - used - 1);

        if (n <= 0)
            return false;
        used += (size_t)n;
        request[used] = '\0';
    } while (!strstr(request, "\r\n\r\n"));
    return true;
}

static void send_events(const struct server *s, int fd)
{
    write_text(
        fd,
        "HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nTransfer-Encoding: chunked\r\n\r\n");
    while (write_text(fd, text("9\r\ndata: %d\n\n\r\n", s->instance->service)))
        thread_sleep(EVENT_MS);
}

static bool serves_calls(struct server *s)
{
    if (s->spares_calls)
        return s->calls++ % 5 % 2 == 0;
    return (s->build == BUILD_GOOD || s->build == BUILD_UNREADY) &&
           !model_is_stale(&model, s->instance);
}

/* Returns false at the end of the connection. */
static bool answer(struct server *s, int fd)
{
    char request[4096], kind[8];
    bool is_call, works;
    long long began_ms;
    unsigned route;

    if (!read_request(fd, request, sizeof(request)))
        return false;
    is_call = sscanf(request, "GET /%7[a-z]/%u/%lld", kind, &route, &began_ms) == 3;
    works = !s->instance->is_standby && (is_call ? serves_calls(s) : s->build < BUILD_SICK);
    if (is_call) {
        judge_arrival(route, began_ms);
        s->errors += !works && judge_route(route).caller != CALLER_STRANGER;
        thread_sleep((int64_t)system_random(WORK_MS));
    }
    if (is_call && works && strcmp(kind, "events") == 0) {
        send_events(s, fd);
        return false;
    }
    return write_text(fd, works ? "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n"
                                : "HTTP/1.1 500 Error\r\nContent-Length: 0\r\n\r\n") &&
           !strcasestr(request, "Connection: close");
}

static void serve_connection(void *arg)
{
    struct server *s = arg;
    const int fd = sim_accept4(s->listener, NULL, NULL, 0);

    thread_start(serve_connection, s); /* for the next one */
    while (answer(s, fd))
        continue;
    sim_close(fd);
}

static void serve(void *arg)
{
    struct server *s = arg;
    struct sockaddr_storage at;
    const socklen_t size = addr_to_sockaddr(&(struct addr){.family = 4, .port = s->port}, &at);

    s->listener = sim_socket(AF_INET, SOCK_STREAM, 0);
    if (sim_bind(s->listener, (struct sockaddr *)&at, size) || sim_listen(s->listener, SOMAXCONN))
        abort();
    serve_connection(s);
}

void programs_replace(enum host_id h, enum service_id application, unsigned port, enum build build)
{
    struct server *s = &servers[h][application][port];
    struct instance *x = &model.instances[h][application];

    if (s->process)
        process_signal(s->process, SIGKILL);
    if (model.promoted == x)
        model.promoted = NULL;
    x->programs[port] = (struct program){.build = build};
    judge_follow();
    *s = (struct server){.instance = x,
                         .build = build,
                         .port = model_port(application, port),
                         .listener = -1,
                         .started_ms = system_now_ms()};
    if (build != BUILD_NONE)
        s->process = process_run(hosts[h], serve, s);
    while (s->process && s->listener < 0)
        thread_sleep(1);
}

int64_t programs_age_ms(enum host_id h, enum service_id application, unsigned port)
{
    return system_now_ms() - servers[h][application][port].started_ms;
}

void programs_spare_calls(enum host_id h, enum service_id application, unsigned port)
{
    servers[h][application][port].spares_calls = true;
}

unsigned programs_errors(enum host_id h, enum service_id application, unsigned port)
{
    return servers[h][application][port].errors;
}
