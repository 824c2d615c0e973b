/* Sessions of the console on the server's port, with requests that are wrong in one respect. */
#include "cmd/modules/console/common/gate.h"

#include "test/unit/fixtures/server_world.h"

static struct sender page(struct server_world *m, struct console_session s, const char *origin)
{
    return (struct sender){.peer = "192.0.2.9",
                           .fields = arena_printf(&m->w.arena,
                                                  "Origin: %s\r\nCookie: %.*s\r\n" GATE_HEADER
                                                  ": %.*s\r\n",
                                                  origin, STR_ARG(s.cookie), STR_ARG(s.key))
                                         .p};
}

static int64_t whoami(struct server_world *m, struct console_session s, const char *origin)
{
    return server_get(m, page(m, s, origin), "/v1/whoami").status;
}

TEST(a_session_needs_its_cookie_its_key_and_its_origin)
{
    struct console_session one, two;
    struct server_world m;

    server_open(&m);
    one = server_sign_in(&m, server_operator(&m, "ann", "admin", NULL));
    two = server_sign_in(&m, server_operator(&m, "bob", "view", NULL));
    CHECK_INT(whoami(&m, one, "https://weft"), 200);
    CHECK_INT(whoami(&m, (struct console_session){one.cookie, two.key}, "https://weft"), 401);
    CHECK_INT(whoami(&m, (struct console_session){STR("a=b"), one.key}, "https://weft"), 401);
    CHECK_INT(whoami(&m, one, "https://weft.example"), 403);
    CHECK_INT(whoami(&m, one, "http://weft"), 403);
    server_close(&m);
}

TEST(a_session_has_the_role_of_its_credential_and_creates_no_other)
{
    static const char body[] = "{\"name\":\"eve\",\"role\":\"admin\"}";
    struct sender admin, viewer;
    struct server_world m;

    server_open(&m);
    admin = page(&m, server_sign_in(&m, server_operator(&m, "ann", "admin", NULL)), "https://weft");
    viewer = page(&m, server_sign_in(&m, server_operator(&m, "bob", "view", NULL)), "https://weft");
    CHECK_INT(server_get(&m, admin, "/v1/operators").status, 200);
    CHECK_INT(server_get(&m, viewer, "/v1/operators").status, 403);
    CHECK_INT(server_call(&m, admin, "POST", "/v1/operators", body).status, 403);
    CHECK_INT(server_call(&m, SENDER_ROOT, "DELETE", "/v1/operators/ann", NULL).status, 200);
    CHECK_INT(server_get(&m, admin, "/v1/whoami").status, 401);
    server_close(&m);
}
