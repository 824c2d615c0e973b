/* What becomes of requests to the previous Consul, which is a mock here. */
#include "cmd/modules/consul/agent/reader.h"

#include <stdlib.h>
#include <sys/socket.h>

#include "cmd/agent/disk/state_file.h"
#include "cmd/modules/consul/agent/settings.h"
#include "mesh/os/file.h"
#include "test/test.h"

#define PATIENCE_MS 60000

struct fleet {
    struct agent_state state;
    struct consul_reader *reader;
    struct serve *consul;
    unsigned redirects, writes; /* that the mock has answered */
    unsigned status;            /* that a client has got */
    char location[32], dir[32];
};

/* Consul redirects a path with two slashes in a row, even if they are percent-encoded. */
static void answer_as_consul(struct serve_request *r)
{
    struct fleet *f = r->owner;
    size_t at;

    if (str_find(r->path, STR("//"), &at) || str_find(r->path, STR("%2F%2F"), &at)) {
        f->redirects++;
        serve_header(r, "location", STR("/v1/kv/a"));
        serve_answer(r, 301, NULL, STR_NONE);
        return;
    }
    f->writes += str_eq(r->method, STR("PUT"));
    serve_answer(r, 200, NULL, STR_NONE);
}

static void fleet_open(struct fleet *f)
{
    const struct serve_options o = {.handle = answer_as_consul, .owner = f};
    struct sockaddr_storage at = {0};
    socklen_t size = sizeof(at);
    struct err err;
    const int fd = serve_listen_tcp(&(struct addr){.family = 4, .ip = {127, 0, 0, 1}}, &err);

    *f = (struct fleet){.state.loop = loop_new(&err), .dir = "/tmp/weft-consul-XXXXXX"};
    CHECK(mkdtemp(f->dir));
    CHECK_INT(agent_settings_parse(f->dir, f->dir, "s", NULL, &f->state.settings, &err), 0);
    consul_settings(&f->state.settings)->merges = true;
    f->state.files = state_dir_new(f->dir);
    CHECK(fd >= 0 && getsockname(fd, (struct sockaddr *)&at, &size) == 0);
    CHECK(
        addr_from_sockaddr((struct sockaddr *)&at, &consul_settings(&f->state.settings)->previous));
    f->consul = serve_new(f->state.loop, fd, &o, &err);
    f->reader = consul_reader_new(&f->state);
}

static void fleet_close(struct fleet *f)
{
    consul_reader_free(f->reader);
    serve_free(f->consul);
    loop_turn(f->state.loop, 0);
    loop_free(f->state.loop);
    state_dir_free(f->state.files);
    agent_settings_done(&f->state.settings);
    CHECK_INT(file_remove_tree(f->dir, &(struct err){0}), 0);
}

static void run_until_set(struct fleet *f, const unsigned *value)
{
    const int64_t end_ms = test_real_ms() + PATIENCE_MS;

    while (*value == 0) {
        CHECK(test_real_ms() < end_ms);
        loop_turn(f->state.loop, 5);
    }
}

TEST(a_write_that_is_redirected_does_not_hold_up_the_others)
{
    struct fleet f;

    fleet_open(&f);
    CHECK(consul_reader_copy_drain(f.reader, STR("http://web:80"), true));
    CHECK(consul_reader_copy_drain(f.reader, STR("db"), true));
    run_until_set(&f, &f.writes);
    CHECK_INT(f.redirects, 1);
    fleet_close(&f);
}

TEST(a_write_that_waits_is_sent_by_the_next_agent)
{
    struct fleet f;

    fleet_open(&f);
    CHECK(consul_reader_copy_drain(f.reader, STR("db"), true));
    consul_reader_free(f.reader);
    f.reader = consul_reader_new(&f.state);
    run_until_set(&f, &f.writes);
    fleet_close(&f);
}

static void take_answer(void *arg, const struct http_head *answer, struct str body)
{
    struct fleet *f = arg;
    struct str location;

    (void)body;
    f->status = answer->status;
    if (http_get(answer, STR("location"), &location))
        str_fit(f->location, sizeof(f->location), location);
}

static const struct addr program = {.family = 4, .ip = {127, 0, 0, 1}},
                         container = {.family = 4, .ip = {198, 51, 100, 77}};

static struct serve_request *request_of(struct fleet *f, struct addr peer, const char *path)
{
    struct arena *a;
    struct serve_request *r = serve_relayed_new(f->state.loop, take_answer, f, &a);
    struct http_head *head = ARENA_NEW(a, struct http_head);

    http_head_init(head, a, true);
    head->path = str_from(path);
    r->head = head;
    r->method = STR("GET");
    r->peer = peer;
    f->status = 0;
    return r;
}

TEST(a_container_is_not_relayed_to_loopback)
{
    struct fleet f;

    fleet_open(&f);
    CHECK(consul_reader_handle(f.reader, request_of(&f, program, "/v1/catalog/nodes?filter=a")));
    run_until_set(&f, &f.status);
    CHECK_INT(f.status, 200);
    CHECK(consul_reader_handle(f.reader, request_of(&f, container, "/v1/catalog/nodes?filter=a")));
    run_until_set(&f, &f.status);
    CHECK_INT(f.status, 400);
    fleet_close(&f);
}

TEST(a_write_of_a_container_is_not_relayed)
{
    struct serve_request *r;
    struct fleet f;

    fleet_open(&f);
    memset(consul_settings(&f.state.settings)->previous.ip, 0,
           4); /* still the mock, but not as loopback */
    r = request_of(&f, container, "/v1/kv/a");
    r->method = STR("PUT");
    CHECK(!consul_reader_relay(f.reader, r));
    serve_answer(r, 403, NULL, STR_NONE);
    fleet_close(&f);
}

TEST(a_client_gets_the_redirect_for_a_relayed_request)
{
    struct fleet f;

    fleet_open(&f);
    CHECK(consul_reader_relay(f.reader, request_of(&f, program, "/v1/kv//a")));
    run_until_set(&f, &f.status);
    CHECK_INT(f.status, 301);
    CHECK_TEXT(f.location, "/v1/kv/a");
    fleet_close(&f);
}
