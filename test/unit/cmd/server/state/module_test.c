/* The server with a table of its own, which has none of the real modules. */
#include "cmd/server/state/module.h"

#include "test/unit/fixtures/server_world.h"

static char first_state[] = "a", second_state[] = "b", closed[3];

static void *open_first(struct api *api, struct err *err)
{
    (void)api;
    (void)err;
    memset(closed, 0, sizeof(closed));
    return first_state;
}

static void *open_second(struct api *api, struct err *err)
{
    (void)err;
    return server_module_state(api->server, server_modules[0]) ? second_state : NULL;
}

static void close_module(void *state)
{
    closed[closed[0] != '\0'] = *(const char *)state;
}

static unsigned events;

static void count_event(struct server_state *s, const struct server_event *e)
{
    (void)s;
    events += e->type == SERVER_HOST_EJECTED;
}

static void get_state(struct api_call *c)
{
    json_cstr(api_begin(c), "state", server_module_state(c->server, server_modules[2]));
    api_end(c, 200);
}

static const struct api_route routes[] = {
    {"GET", "/v1/example", ACCESS_VIEW, get_state, .summary = "Read the state"}, {0}};

static const struct server_module first = {
    .open = open_first, .close = close_module, .on_event = count_event};
static const struct server_module without_hooks = {0};
static const struct server_module second = {
    .open = open_second, .close = close_module, .routes = routes};

const struct server_module *const server_modules[] = {&first, &without_hooks, &second, NULL};

TEST(modules_open_in_order_and_close_in_reverse)
{
    struct server_world m;

    server_open(&m);
    server_close(&m);
    CHECK_STR(str_from(closed), "ba");
}

TEST(a_module_with_a_state_gets_events_only_while_it_is_open)
{
    const struct server_event event = {SERVER_HOST_EJECTED, .host_id = STR("id")};
    struct server_state s = {0};

    server_modules_tell(&s, &event);
    CHECK_INT(events, 0);
    s.modules[0] = first_state;
    server_modules_tell(&s, &event);
    CHECK_INT(events, 1);
}

TEST(a_route_of_a_module_comes_before_those_of_documents)
{
    struct server_world m;
    struct response r;

    server_open(&m);
    r = server_call(&m, SENDER_ROOT, "GET", "/v1/example", NULL);
    CHECK_STR(node_text(r.body, "state"), "b");
    CHECK_INT(server_call(&m, SENDER_STRANGER, "GET", "/v1/example", NULL).status, 401);
    CHECK_INT(server_call(&m, SENDER_ROOT, "GET", "/v1/status", NULL).status, 200);
    server_close(&m);
}

TEST(without_a_module_that_admits_it_a_token_of_a_provider_is_refused)
{
    struct server_world m;
    struct response r;
    struct buf body;
    struct json_writer w = json_writer(&body);

    server_open(&m);
    buf_init(&body, 1u << 16);
    json_object(&w, NULL);
    json_cstr(&w, "provider", "cloud");
    json_cstr(&w, "idToken", "a.b.c");
    json_cstr(&w, "name", "web-1");
    json_str(&w, "csr", server_csr(&m));
    json_int(&w, "time", loop_wall_ms(m.state.loop));
    r = server_post(&m, SENDER_STRANGER, "/v1/join", &w);
    CHECK_INT(r.status, 403);
    CHECK(str_contains(r.text, "accepts only join tokens"));
    CHECK(!registry_host_named(m.state.registry, STR("web-1")));
    server_close(&m);
}
