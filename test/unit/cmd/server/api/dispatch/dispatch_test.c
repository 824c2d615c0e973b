/* Who may call which route: every row of the table of routes, with every kind of caller. */
#include "cmd/server/api/api.h"

#include "test/unit/fixtures/server_world.h"

#define ADMINS  BIT(ROLE_ADMIN)
#define EDITORS (ADMINS | BIT(ROLE_EDIT))
#define VIEWERS (EDITORS | BIT(ROLE_VIEW))
#define AGENTS  BIT(ROLE_AGENT)
#define ANYONE  (VIEWERS | AGENTS | BIT(ROLE_NONE))

/* The expectation does not come from the column `access`, or a wrong row would pass. A GET is for
 * viewers and any other method for administrators, with these exceptions. A path that ends with '*'
 * is a prefix. */
static const struct {
    const char *route;
    unsigned roles;
} exceptions[] = {
    {"GET /healthz", ANYONE},
    {"GET /readyz", ANYONE},
    {"POST /v1/join", ANYONE},
    {"GET /v1/jwks", ANYONE},
    {"GET /v1/login", ANYONE},
    {"POST /v1/login", ANYONE},
    {"DELETE /v1/login", VIEWERS},
    {"POST /v1/servers/join", ANYONE},
    {"POST /v1/agent/recover", ANYONE},
    {"GET /v1/agent/*", AGENTS},
    {"POST /v1/agent/*", AGENTS},
    {"POST /v3/discovery:*", AGENTS},
    {"GET /v1/operators", ADMINS},
    {"GET /v1/hosts/{host}/pages/{page}", ADMINS},
    {"POST /v1/apply", EDITORS},
    {"PUT /v1/sites/{site}", EDITORS},
    {"DELETE /v1/sites/{site}", EDITORS},
    {"PUT /v1/services/{ns}/{name}/callers/{caller}", EDITORS},
    {"DELETE /v1/services/{ns}/{name}/callers/{caller}", EDITORS},
    {"POST /v1/services/{ns}/{name}/rollout", EDITORS},
    {"DELETE /v1/services/{ns}/{name}/rollout", EDITORS},
    {"PUT /v1/namespaces/{ns}/{kind}/{name}", EDITORS},
    {"DELETE /v1/namespaces/{ns}/{kind}/{name}", EDITORS},
    {"DELETE /v1/{kind}", EDITORS},
    {"POST /v1/revisions/{revision}/rollback", EDITORS},
    {"POST /v1/revisions/{revision}/revert", EDITORS},
    {"POST /v1/revisions/{revision}/confirm", EDITORS},
    {"POST /v1/console/links", VIEWERS},
    {"POST /v1/console/logins", VIEWERS},
    {"POST /v1/explain", VIEWERS},
    {"POST /v1/requests", VIEWERS},
};

static unsigned roles_of(struct server_world *m, const struct api_route *route)
{
    struct str name = arena_printf(&m->w.arena, "%s %s", route->method, route->path);

    for (size_t i = 0; i < COUNT(exceptions); i++) {
        struct str want = str_from(exceptions[i].route);

        if (str_ends(want, STR("*")) ? str_starts(name, str_sub(want, 0, want.n - 1))
                                     : str_eq(name, want))
            return exceptions[i].roles;
    }
    return strcmp(route->method, "GET") == 0 ? VIEWERS : ADMINS;
}

/* The path with values for its parameters. They name nothing that exists. */
static const char *path_of(struct server_world *m, const struct api_route *route)
{
    struct str rest = str_from(route->path + 1), path = STR(""), segment;

    while (str_next(&rest, '/', &segment)) {
        if (segment.p[0] == '{')
            segment = str_eq(segment, STR("{kind}")) ? STR("sidecars") : STR("9999");
        path = arena_printf(&m->w.arena, "%.*s/%.*s", STR_ARG(path), STR_ARG(segment));
    }
    return path.p;
}

/* The last transaction that wrote anything but the audit log and the use of credentials. */
static int64_t last_change(struct server_world *m)
{
    struct store_kv *rows;
    int64_t last = 0;
    size_t count;

    WORLD_OK(&m->w, store_list(m->w.store, &(struct store_range){.prefix = STR("/")}, &m->w.arena,
                               &rows, &count, NULL, &m->w.err));
    for (size_t i = 0; i < count; i++) {
        if (!str_starts(rows[i].key, STR("/audit")) &&
            !str_starts(rows[i].key, STR("/operator-use/")))
            last = MAX(last, rows[i].mod_seq);
    }
    return last;
}

static void check_route(struct server_world *m, const char *label, struct sender who,
                        enum role role, int64_t refusal, const struct api_route *route)
{
    bool is_allowed = roles_of(m, route) & BIT(role);
    int64_t before = last_change(m);
    struct response r = server_call(m, who, route->method, path_of(m, route), NULL);

    if (is_allowed ? r.status != 401 && r.status != 403
                   : r.status == refusal && last_change(m) == before)
        return;
    print_error("%s: %s %s should be %s, and gives %lld: %.*s\n", label, route->method, route->path,
                is_allowed ? "allowed" : "refused", (long long)r.status, STR_ARG(r.text));
    fail();
}

/* Call every route. Those that are not for `role` answer with `refusal`, and change nothing. The
 * one that removes its caller comes last. */
static void check_routes(struct server_world *m, const char *label, struct sender who,
                         enum role role, int64_t refusal)
{
    for (int is_last = 0; is_last <= 1; is_last++) {
        for (const struct api_route *route = m->parts.api.routes; route->method; route++) {
            if ((route->run == api_leave) == is_last)
                check_route(m, label, who, role, refusal, route);
        }
    }
}

TEST(each_operator_role_has_its_routes_and_no_others)
{
    struct server_world m;

    server_open(&m);
    check_routes(&m, "view", server_operator(&m, "v", "view", NULL), ROLE_VIEW, 403);
    check_routes(&m, "edit", server_operator(&m, "e", "edit", "*"), ROLE_EDIT, 403);
    check_routes(&m, "admin", server_operator(&m, "a", "admin", NULL), ROLE_ADMIN, 403);
    server_close(&m);
}

TEST(a_host_has_the_routes_of_agents_and_no_others)
{
    struct server_world m;

    server_open(&m);
    check_routes(&m, "host", sender_host(&m, server_add_host(&m, "one", "web")), ROLE_AGENT, 403);
    server_close(&m);
}

TEST(on_the_socket_the_user_decides_unless_there_is_a_token)
{
    struct server_world m;
    struct sender viewer;

    server_open(&m);
    viewer = server_operator(&m, "v", "view", NULL);
    viewer.peer = NULL;
    check_routes(&m, "a viewer's token on the socket", viewer, ROLE_VIEW, 403);
    check_routes(&m, "another user", (struct sender){.peer = "uid 54321"}, ROLE_NONE, 403);
    check_routes(&m, "the server's user", SENDER_ROOT, ROLE_ADMIN, 403);
    server_close(&m);
}

TEST(an_address_gives_no_role)
{
    struct server_world m;

    server_open(&m);
    check_routes(&m, "stranger", SENDER_STRANGER, ROLE_NONE, 401);
    check_routes(&m, "loopback", (struct sender){.peer = "127.0.0.1"}, ROLE_NONE, 401);
    server_close(&m);
}

TEST(an_identity_that_is_wrong_in_one_respect_is_no_host)
{
    static const char *const prefixes[] = {
        "spiffe://other.example/weft/host/",
        "spiffe://cluster.local.example/weft/host/",
        "spiffe://cluster.local/ns/default/sa/",
        "https://cluster.local/weft/host/",
    };
    struct server_world m;
    struct str host;

    server_open(&m);
    host = server_add_host(&m, "one", "web");
    for (size_t i = 0; i < COUNT(prefixes); i++)
        check_routes(&m, prefixes[i], sender_with_identity(&m, prefixes[i], host), ROLE_NONE, 403);
    check_routes(&m, "server",
                 sender_with_identity(&m, "spiffe://cluster.local/weft/server", STR("")), ROLE_NONE,
                 403);
    server_close(&m);
}

/* ---- tokens that are wrong in one respect ---- */

enum flaw {
    FLAW_NONE,
    FLAW_FIRST_BIT_OF_SECRET,
    FLAW_LAST_BIT_OF_SECRET,
    FLAW_UNKNOWN_ID,
    FLAW_ID_OF_ANOTHER,
    FLAW_FORM_OF_JOIN_TOKEN,
    FLAW_REVOKED,
    FLAW_EXPIRED,
    FLAWS
};

/* An administrator whose token was valid before it got the flaw. Its checksum is right. */
static struct sender flawed_admin(struct server_world *m, enum flaw flaw)
{
    const char *name = arena_printf(&m->w.arena, "admin-%d", flaw).p;
    struct sender who = server_operator(m, name, "admin", NULL);
    struct token token, other;
    struct buf text;

    CHECK_INT(server_get(m, who, "/v1/operators").status, 200);
    WORLD_OK(&m->w, token_parse_of_operator(who.token, &token, &m->w.err));
    if (flaw == FLAW_FIRST_BIT_OF_SECRET)
        token.secret[0] ^= 0x80;
    if (flaw == FLAW_LAST_BIT_OF_SECRET)
        token.secret[TOKEN_SECRET_BYTES - 1] ^= 1;
    if (flaw == FLAW_UNKNOWN_ID)
        token.id[0] = token.id[0] == '0' ? '1' : '0';
    if (flaw == FLAW_ID_OF_ANOTHER) {
        WORLD_OK(&m->w, token_parse_of_operator(server_operator(m, name, "admin", NULL).token,
                                                &other, &m->w.err));
        memcpy(token.id, other.id, sizeof(token.id));
    }
    if (flaw == FLAW_FORM_OF_JOIN_TOKEN)
        token.is_of_operator = false;
    if (flaw == FLAW_REVOKED)
        CHECK_INT(server_call(m, SENDER_ROOT, "DELETE",
                              arena_printf(&m->w.arena, "/v1/operators/%s", name).p, NULL)
                      .status,
                  200);
    if (flaw == FLAW_EXPIRED)
        server_pass(m, 30 * 24 * 3600000ll);
    buf_init(&text, TOKEN_MAX);
    WORLD_OK(&m->w, token_format(&token, &text, &m->w.err));
    who.token = arena_str(&m->w.arena, buf_str(&text));
    buf_done(&text);
    return who;
}

/* Nor does the caller fall back to the role that it would have without a token. */
TEST(a_token_that_is_wrong_in_one_respect_gives_no_role)
{
    struct server_world m;
    const char *host;

    server_open(&m);
    host = sender_host(&m, server_add_host(&m, "one", "web")).peer;
    CHECK_INT(server_get(&m, flawed_admin(&m, FLAW_NONE), "/v1/operators").status, 200);
    for (enum flaw flaw = FLAW_NONE + 1; flaw < FLAWS; flaw++) {
        const char *label = arena_printf(&m.w.arena, "flaw %d", flaw).p;
        struct sender who = flawed_admin(&m, flaw);

        check_routes(&m, label, who, ROLE_NONE, 401);
        who.peer = NULL;
        CHECK_INT(server_get(&m, who, "/v1/whoami").status, 401);
        who.peer = host;
        CHECK_INT(server_call(&m, who, "POST", "/v1/agent/certificates", NULL).status, 401);
    }
    server_close(&m);
}

TEST(a_token_counts_only_as_a_bearer_token)
{
    struct sender who = SENDER_STRANGER;
    struct server_world m;
    struct str token;

    server_open(&m);
    token = server_operator(&m, "a", "admin", NULL).token;
    who.fields = arena_printf(&m.w.arena, "Authorization: bearer %.*s\r\n", STR_ARG(token)).p;
    CHECK_INT(server_get(&m, who, "/v1/whoami").status, 200);
    who.fields = arena_printf(&m.w.arena, "Authorization: Basic %.*s\r\n", STR_ARG(token)).p;
    CHECK_INT(server_get(&m, who, "/v1/whoami").status, 401);
    server_close(&m);
}

/* ---- beyond the role ---- */

static int64_t status_for_length(struct server_world *m, struct sender who, size_t length)
{
    char *body = ARENA_ARRAY(&m->w.arena, length + 1, char);

    memset(body, ' ', length);
    return server_call(m, who, "POST", "/v1/apply", body).status;
}

TEST(a_caller_without_a_role_cannot_send_a_large_body)
{
    struct server_world m;

    server_open(&m);
    CHECK_INT(status_for_length(&m, SENDER_STRANGER, 16 << 10), 401);
    CHECK_INT(status_for_length(&m, SENDER_STRANGER, 17 << 10), 413);
    CHECK_INT(status_for_length(&m, server_operator(&m, "v", "view", NULL), 17 << 10), 403);
    server_close(&m);
}

TEST(a_request_that_does_not_fit_its_route_changes_nothing)
{
    struct server_world m;
    int64_t before;

    server_open(&m);
    (void)server_add_host(&m, "one", "web");
    before = last_change(&m);
    CHECK_INT(server_call(&m, SENDER_ROOT, "DELETE", "/v1/hosts/one", "{\"dryRun\":true}").status,
              422);
    CHECK_INT(server_call(&m, SENDER_ROOT, "DELETE", "/v1/hosts/one?dryRun", NULL).status, 400);
    CHECK_INT(server_call(&m, SENDER_ROOT, "POST", "/v1/operators",
                          "{\"name\":\"a\",\"role\":\"view\",\"namespaces\":\"\"}")
                  .status,
              422);
    CHECK_INT(last_change(&m), before);
    CHECK_INT(server_call(&m, SENDER_ROOT, "DELETE", "/v1/hosts/one", "{}").status, 200);
    server_close(&m);
}

TEST(a_watch_ends_when_its_credential_is_revoked)
{
    struct client watches[2];
    struct server_world m;

    server_open(&m);
    for (size_t i = 0; i < COUNT(watches); i++) {
        struct sender who = server_operator(&m, i ? "bob" : "ann", "view", NULL);

        client_open(&m, &watches[i], server_request(&m, who, "GET", "/v1/watch", STR("")));
        RUN_UNTIL(&m, text_has(client_read(&watches[i]), " 200 "));
    }
    CHECK_INT(server_call(&m, SENDER_ROOT, "DELETE", "/v1/operators/ann", NULL).status, 200);
    server_pass(&m, 0);
    CHECK(client_has_ended(&watches[0]));
    CHECK(!client_has_ended(&watches[1]));
    client_close(&watches[0]);
    client_close(&watches[1]);
    server_close(&m);
}
