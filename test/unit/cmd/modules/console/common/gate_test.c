/* How long links and sessions last, and how many there are. test_console_api.py has the rest. */
#include "test/test.h"

#include <unistd.h>

#include "cmd/modules/console/common/gate.h"
#include "mesh/base/arena.h"
#include "mesh/os/loop.h"
#include "proxy/rpc/fetch.h"

static struct loop *loop;
static struct gate *gate;
static struct serve *server;
static struct arena arena;
static char path[64];
static unsigned status;
static struct str cookie, key;

static void handle(struct serve_request *r)
{
    if (gate_handle(gate, r))
        serve_answer(r, 204, NULL, STR_NONE);
}

static void begin(void)
{
    const struct serve_options o = {.handle = handle, .body_max = 1024};
    struct err err;

    (void)snprintf(path, sizeof(path), "/tmp/weft-gate-%d.sock", (int)getpid());
    arena_init(&arena);
    loop = loop_new(&err);
    CHECK(loop);
    gate = gate_new(loop, false);
    server = serve_new(loop, serve_listen_unix(path, 0600, &err), &o, &err);
    CHECK(server);
    cookie = key = STR("none");
}

static void end(void)
{
    serve_free(server);
    gate_free(gate);
    loop_free(loop);
    arena_done(&arena);
    (void)unlink(path);
}

static void on_answer(void *arg, const struct fetch_answer *answer, const struct err *err)
{
    struct str value;

    (void)arg; /* none */
    status = err ? 999 : answer->status;
    if (err || !http_get(answer->head, STR("set-cookie"), &value) || !str_cut(&value, ';', &cookie))
        return;
    cookie = arena_str(&arena, cookie);
    key = arena_str(&arena, answer->body);
}

static unsigned post(const char *target, struct str body)
{
    const struct http_field fields[] = {{STR("origin"), STR("http://localhost:1")},
                                        {STR("cookie"), cookie},
                                        {STR(GATE_HEADER), key}};
    const struct fetch_request r = {.server = {.unix_path = path},
                                    .method = STR("POST"),
                                    .path = str_from(target),
                                    .host = STR("localhost:1"),
                                    .fields = fields,
                                    .field_count = COUNT(fields),
                                    .body = body,
                                    .answer_max = 4096,
                                    .timeout_ms = 60000};

    status = 0;
    fetch_start(loop, &r, on_answer, NULL);
    while (status == 0)
        loop_turn(loop, 100);
    return status;
}

/* The code of a new link; empty if it is refused. */
static struct str link_for(struct str credential)
{
    struct str code = STR_NONE, before;
    struct buf url;
    struct err err;

    buf_init(&url, 1024);
    if (gate_link(gate, STR("localhost:1"), credential, &url, &err) == 0) {
        code = arena_str(&arena, buf_str(&url));
        CHECK(str_cut(&code, '=', &before));
    }
    buf_done(&url);
    return code;
}

static void pass(int64_t ms)
{
    loop_advance(loop, ms);
    loop_turn(loop, 0);
}

TEST(a_link_expires_and_a_session_later)
{
    struct str early, late;

    begin();
    early = link_for(STR("a"));
    late = link_for(STR("a"));
    pass(GATE_LINK_MS - 120000);
    CHECK_INT(post("/console/session", early), 200);
    pass(120000);
    CHECK_INT(post("/console/session", late), 401);
    pass(GATE_SESSION_MS - 240000);
    CHECK_INT(post("/v1/apply", STR_NONE), 204);
    pass(120000);
    CHECK_INT(post("/v1/apply", STR_NONE), 401);
    end();
}

TEST(a_credential_with_many_links_displaces_only_its_own)
{
    struct str other, oldest, newest = STR_NONE;

    begin();
    other = link_for(STR("other"));
    oldest = link_for(STR("busy"));
    for (unsigned i = 0; i < 2 * GATE_SESSIONS_MAX; i++)
        newest = link_for(STR("busy"));
    CHECK_INT(post("/console/session", oldest), 401);
    CHECK_INT(post("/console/session", newest), 200);
    CHECK_INT(post("/console/session", other), 200);
    for (unsigned i = GATE_SESSIONS_EACH + 1; i < GATE_SESSIONS_MAX; i++)
        CHECK(link_for(arena_printf(&arena, "%u", i)).n > 0);
    CHECK_INT(link_for(STR("one more")).n, 0);
    end();
}
