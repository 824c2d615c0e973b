/* What a credential that is limited to namespaces reads, through every route. */
#include "cmd/server/auth/read_access.h"

#include "cmd/server/api/api.h"
#include "test/unit/fixtures/team_world.h"

#define SECRETS(ns, word)                                                                          \
    NETWORKING("VirtualService", IN(ns, "partner") ", annotations: {note: " word "}",              \
               "{hosts: [partner.test], exportTo: [.], http: [{match: [{uri: {prefix: /" word      \
               "}, headers: {a: {exact: " word "}}}], headers: {request: {set: {a: " word "}}}, "  \
               "directResponse: {status: 200, body: {string: " word "}}}]}")                       \
    SECURITY("AuthorizationPolicy", IN(ns, "key"),                                                 \
             "{rules: [{when: [{key: 'request.headers[key]', values: [" word "]}]}]}")             \
    SECURITY("RequestAuthentication", IN(ns, "keys"),                                              \
             "{jwtRules: [{issuer: a, jwksUri: 'https://a.test/?" word "'}]}")                     \
    EXTENSION("WasmPlugin", IN(ns, "module"),                                                      \
              "{selector: {matchLabels: {a: b}}, url: 'https://ci:" word "@a.test/m'}")            \
    EXTENSION("TrafficExtension", IN(ns, "script"),                                                \
              "{selector: {matchLabels: {a: b}}, lua: {inlineCode: 'function "                     \
              "envoy_on_request(h) local " word " end'}}")                                         \
    NETWORKING("WorkloadGroup", IN(ns, "group"),                                                   \
               "{template: {ports: {http: 80}}, probe: {httpGet: {port: 80, httpHeaders: [{name: " \
               "a, value: " word "}]}}}")

static struct sender reader_of_own(struct server_world *m)
{
    struct sender who = SENDER_STRANGER;
    struct response r = team_call(
        m, SENDER_ROOT, "POST", "/v1/operators",
        "{\"name\":\"own\",\"role\":\"edit\",\"namespaces\":[\"shop\"],\"readOwn\":true}", 201);

    who.token = node_text(r.body, "token");
    return who;
}

static void open_teams(struct server_world *m)
{
    server_open(m);
    team_host(m, "till", "shop/web", team_service(m, "shop", "web", 8080, ""));
    team_host(m, "bank-1", "bank/ledger", team_service(m, "bank", "ledger", 8080, ""));
    team_call(m, SENDER_ROOT, "POST", "/v1/apply?message=bank", SECRETS("bank", "marker_a"), 200);
    team_apply(m, SENDER_ROOT, SECRETS("shop", "marker_b"), 200);
}

static const char *path_of(struct server_world *m, const struct api_route *route)
{
    static const char *const values[][2] = {
        {"{ns}", "bank"}, {"{kind}", "vs"}, {"{name}", "partner"}, {"{host}", "bank-1"}};
    struct str rest = str_from(route->path + 1), path = STR(""), segment;

    if (strcmp(route->path, "/v1/{kind}") == 0)
        return "/v1/all";
    while (str_next(&rest, '/', &segment)) {
        for (size_t i = 0; i < COUNT(values); i++)
            segment = str_eq(segment, str_from(values[i][0])) ? str_from(values[i][1]) : segment;
        path = arena_printf(&m->w.arena, "%.*s/%.*s", STR_ARG(path),
                            STR_ARG(segment.p[0] == '{' ? STR("1") : segment));
    }
    return path.p;
}

static struct str read_watch(struct server_world *m, struct sender who)
{
    struct client c;
    struct str text;

    client_open(m, &c,
                arena_printf(&m->w.arena,
                             "GET /v1/watch?from=0 HTTP/1.1\r\nHost: weft\r\nAuthorization: Bearer "
                             "%.*s\r\n\r\n",
                             STR_ARG(who.token)));
    RUN_UNTIL(m, text_has(client_read(&c), "id: 2\n"));
    text = arena_str(&m->w.arena, client_read(&c));
    client_close(&c);
    return text;
}

/* The number of responses that contain the word. */
static size_t count_mentions(struct server_world *m, struct sender who, const char *word)
{
    static const char *const more[][3] = {
        {"GET", "/v1/revisions/2?from=0"},
        {"POST", "/v1/revisions/0/rollback?dryRun&diff&hosts=all"},
        {"POST", "/v1/explain", "{\"caller\":\"till\",\"service\":\"ledger.bank\"}"},
    };
    size_t count = text_has(read_watch(m, who), word);

    for (const struct api_route *route = m->parts.api.routes; route->method; route++) {
        struct response r;

        if (strcmp(route->method, "GET") != 0 || route->run == api_watch)
            continue;
        r = server_call(m, who, "GET", path_of(m, route), NULL);
        count += text_has(r.text, word);
    }
    for (size_t i = 0; i < COUNT(more); i++)
        count += text_has(server_call(m, who, more[i][0], more[i][1], more[i][2]).text, word);
    return count;
}

TEST_WITH_MODULES(a_watch_of_the_fleet_has_only_the_own_namespaces)
{
    struct server_world m;
    struct client own, all;
    const char *path = "/v1/watch?kinds=hosts,endpoints";

    open_teams(&m);
    client_open(&m, &own, server_request(&m, reader_of_own(&m), "GET", path, STR("")));
    client_open(&m, &all, server_request(&m, SENDER_ROOT, "GET", path, STR("")));
    PASS_UNTIL(&m, text_has(client_read(&own), "event: synced"));
    PASS_UNTIL(&m, text_has(client_read(&own), "\"service\":\"shop/web."));
    PASS_UNTIL(&m, text_has(client_read(&all), "\"service\":\"bank/ledger."));
    CHECK(text_has(client_read(&own), "\"name\":\"till\""));
    team_call(&m, SENDER_ROOT, "DELETE", "/v1/hosts/bank-1", NULL, 200);
    PASS_UNTIL(&m, text_has(client_read(&all), "event: deleted\ndata: {\"kind\":\"Host\""));
    CHECK(!text_has(client_read(&own), "event: deleted"));
    team_call(&m, SENDER_ROOT, "DELETE", "/v1/hosts/till", NULL, 200);
    PASS_UNTIL(&m, text_has(client_read(&own), "event: deleted\ndata: {\"kind\":\"Host\""));
    CHECK(!text_has(client_read(&own), "bank"));
    CHECK(!text_has(client_read(&all), "VirtualService"));
    client_close(&own);
    client_close(&all);
    server_close(&m);
}

TEST_WITH_MODULES(an_editor_reads_no_text_of_another_namespace)
{
    struct server_world m;
    struct sender shop;

    open_teams(&m);
    shop = server_operator(&m, "shop", "edit", "shop");
    CHECK(count_mentions(&m, server_operator(&m, "all", "edit", "*"), "marker_a") >= 7);
    CHECK_INT(count_mentions(&m, shop, "marker_a"), 0);
    CHECK_INT(count_mentions(&m, shop, "marker_b"), 4);
    CHECK(text_has(team_call(&m, shop, "GET", "/v1/namespaces/bank/vs/partner", NULL, 200).text,
                   "partner.test"));
    server_close(&m);
}

TEST_WITH_MODULES(a_reader_of_its_own_namespaces_reads_nothing_of_others)
{
    struct server_world m;
    struct sender readers[2];

    open_teams(&m);
    readers[0] = reader_of_own(&m);
    readers[1] = server_operator(&m, "viewer", "view", "shop");
    for (size_t i = 0; i < COUNT(readers); i++) {
        CHECK_INT(count_mentions(&m, readers[i], "bank"), 0);
        CHECK(count_mentions(&m, readers[i], "marker_b") >= 3);
        CHECK(text_has(team_call(&m, readers[i], "GET", "/v1/hosts", NULL, 200).text, "till"));
        team_call(&m, readers[i], "GET", "/v1/vs?namespace=bank", NULL, 403);
        team_call(&m, readers[i], "GET", "/v1/namespaces/bank/vs/absent", NULL, 403);
        team_call(&m, readers[i], "GET", "/v1/revisions?document=vs/bank/partner", NULL, 403);
    }
    server_close(&m);
}

TEST(a_shared_host_shows_only_the_own_services)
{
    const struct api_caller reader = {.namespaces = STR("shop"), .reads_own = true};
    static const char *const rows[][2] = {
        {"{\"services\":[\"shop/web\"],\"notes\":[\"a\"]}",
         "{\"services\":[\"shop/web\"],\"notes\":[\"a\"]}"},
        {"{\"name\":\"h\",\"namespace\":\"bank\",\"services\":[\"bank/a\",\"shop/web\"],"
         "\"withdrawn\":[{\"name\":\"bank/a\"}],\"problems\":[\"bank/a is unhealthy\"]}",
         "{\"name\":\"h\",\"namespace\":\"\",\"services\":[\"shop/web\"],\"withdrawn\":[]}"},
        {"{\"grants\":[\"shop/*\",\"bank/*\"],\"unlisted\":\"bank\"}", "{\"grants\":[\"shop/*\"]}"},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct buf out;
        struct json_writer w = json_writer(&out);

        buf_init(&out, SIZE_MAX);
        json_object(&w, NULL);
        read_access_write_host(&reader, str_from(rows[i][0]), &w);
        json_end(&w);
        CHECK_STR(buf_str(&out), rows[i][1]);
        buf_done(&out);
    }
}

TEST(reading_is_limited_only_to_named_namespaces)
{
    static const char *const bad[] = {
        "{\"name\":\"a\",\"role\":\"admin\",\"readOwn\":true}",
        "{\"name\":\"a\",\"role\":\"view\",\"readOwn\":true}",
        "{\"name\":\"a\",\"role\":\"view\",\"namespaces\":\"*\"}",
        "{\"name\":\"a\",\"role\":\"edit\",\"namespaces\":\"*\",\"readOwn\":true}",
        "{\"name\":\"a\",\"role\":\"edit\",\"namespaces\":\"mesh\"}",
    };
    struct server_world m;

    server_open(&m);
    for (size_t i = 0; i < COUNT(bad); i++)
        CHECK_INT(server_call(&m, SENDER_ROOT, "POST", "/v1/operators", bad[i]).status / 100, 4);
    server_close(&m);
}

TEST_WITH_MODULES(a_list_of_monitors_does_not_tell_which_names_other_namespaces_have)
{
    static const char service[] =
        SERVICE(IN("shop", "web") ", annotations: {weft/monitors: 'ledger.bank, absent.bank'}",
                "{ports: [{port: 8080}]}");
    struct server_world m;

    open_teams(&m);
    CHECK(text_has(team_call(&m, SENDER_ROOT, "POST", "/v1/apply?dryRun", service, 200).text,
                   "the monitor absent.bank"));
    CHECK(!text_has(team_apply(&m, reader_of_own(&m), service, 200).text, "the monitor"));
    server_close(&m);
}
