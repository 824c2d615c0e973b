/* Who reaches which of the agent's pages. */
#include "cmd/agent/local/admin.h"

#include <sys/socket.h>
#include <unistd.h>

#include "cmd/agent/local/parts.h"
#include "mesh/os/log.h"
#include "proxy/rpc/fetch.h"
#include "proxy/rpc/serve.h"
#include "test/test.h"

struct pages {
    struct agent_state state;
    struct agent_parts parts;
    char socket_path[64];
    int fds[2];
    unsigned status; /* of the last response */
};

/* A socket on a free port of loopback, which the agent takes for a predecessor's. */
static int listen_anywhere(struct addr *at)
{
    struct sockaddr_storage bound;
    socklen_t size = sizeof(bound);
    struct err err;
    int fd;

    CHECK(addr_parse_ip(STR("127.0.0.1"), at));
    fd = serve_listen_tcp(at, &err);
    CHECK(fd >= 0 && getsockname(fd, (struct sockaddr *)&bound, &size) == 0);
    CHECK(addr_from_sockaddr((struct sockaddr *)&bound, at));
    return fd;
}

static void pages_open(struct pages *p)
{
    struct err err;

    *p = (struct pages){.parts.state = &p->state, .state.loop = loop_new(&err)};
    (void)snprintf(p->socket_path, sizeof(p->socket_path), "/tmp/weft-pages-%d", (int)getpid());
    (void)unlink(p->socket_path);
    p->state.settings.socket_path = p->socket_path;
    p->fds[0] = listen_anywhere(&p->state.settings.admin);
    p->fds[1] = listen_anywhere(&p->state.settings.health);
    p->state.inherited = (struct inherit){p->fds, COUNT(p->fds)};
    p->parts.admin = admin_new(&p->parts, &err);
    CHECK(p->parts.admin);
}

static void pages_close(struct pages *p)
{
    admin_free(p->parts.admin);
    loop_free(p->state.loop);
    (void)unlink(p->socket_path);
}

static void on_response(void *arg, const struct fetch_answer *answer, const struct err *err)
{
    ((struct pages *)arg)->status = err ? 999 : answer->status;
}

/* Without an address, on the socket. */
static unsigned ask(struct pages *p, const struct addr *at, const char *method, const char *path,
                    const char *host)
{
    const struct fetch_request r = {
        .server = {.unix_path = at ? NULL : p->socket_path, .addrs = at, .addr_count = at != NULL},
        .method = str_from(method),
        .path = str_from(path),
        .host = str_from(host),
        .answer_max = 1 << 16,
        .timeout_ms = 60000};

    p->status = 0;
    fetch_start(p->state.loop, &r, on_response, p);
    while (!p->status)
        loop_turn(p->state.loop, 5);
    return p->status;
}

TEST(a_page_is_not_served_under_the_name_of_another_site)
{
    struct pages p;

    pages_open(&p);
    CHECK_INT(ask(&p, &p.state.settings.admin, "GET", "/logging", "localhost"), 200);
    CHECK_INT(ask(&p, &p.state.settings.admin, "GET", "/logging", "127.0.0.1"), 200);
    CHECK_INT(ask(&p, &p.state.settings.admin, "GET", "/logging", "site.example"), 403);
    pages_close(&p);
}

TEST(the_health_port_serves_only_health)
{
    struct pages p;

    pages_open(&p);
    CHECK_INT(ask(&p, &p.state.settings.health, "GET", "/healthz", "site.example"), 200);
    CHECK_INT(ask(&p, &p.state.settings.health, "GET", "/logging", "localhost"), 404);
    pages_close(&p);
}

TEST(only_the_socket_changes_the_log_level)
{
    struct pages p;

    pages_open(&p);
    log_level = LOG_INFO;
    CHECK_INT(ask(&p, &p.state.settings.admin, "POST", "/logging?level=error", "localhost"), 403);
    CHECK_INT(log_level, LOG_INFO);
    CHECK_INT(ask(&p, NULL, "POST", "/logging?level=error", "localhost"), 200);
    CHECK_INT(log_level, LOG_ERROR);
    pages_close(&p);
}
