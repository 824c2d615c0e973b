/* The path that an application gets for a path that normalization changes. */
#include "test/unit/fixtures/gateway_world.h"

#define PATHS(action, paths)                                                                       \
    ALL_TO_WEB POLICY("{action: " action ", rules: [{to: [{operation: {paths: [" paths "]}}]}]}")

struct row {
    const char *sent, *forwarded; /* or the status */
};

static struct gateway_world g;

static void check_rows(const char *documents, const struct row *rows, size_t count)
{
    gateway_apply(&g, documents);
    for (const struct row *r = rows; r < rows + count; r++) {
        int status = gateway_get(&g, r->sent, "x-tell: 1\r\n");
        char got[256];

        if (status == 200)
            snprintf(got, sizeof(got), "%.*s", (int)strcspn(g.reply.body + 4, " "),
                     g.reply.body + 4);
        else
            snprintf(got, sizeof(got), "%d", status);
        if (strcmp(got, r->forwarded) != 0)
            fail_msg("%s became %s, not %s", r->sent, got, r->forwarded);
    }
}

#define CHECK_ROWS(documents, ...)                                                                 \
    check_rows(documents, (struct row[]){__VA_ARGS__},                                             \
               sizeof((struct row[]){__VA_ARGS__}) / sizeof(struct row))

TEST(a_path_arrives_as_it_was_sent)
{
    static const char *const paths[] = {"/thumbnail/https://images.test/a.png?a=//b",
                                        "//a",
                                        "/a//",
                                        "/a/./b",
                                        "/%7Euser/%41",
                                        "/a%2Fb//c",
                                        "/a|b{c}",
                                        "/a\\b",
                                        "/100%",
                                        "/a/..b//c"};

    gateway_start(&g, ORIGIN_HTTP);
    for (size_t i = 0; i < COUNT(paths); i++)
        CHECK_ROWS(PATHS("DENY", "'/admin*'"), {paths[i], paths[i]});
    gateway_stop(&g);
}

TEST(parent_segments_are_resolved)
{
    gateway_start(&g, ORIGIN_HTTP);
    CHECK_ROWS(ALL_TO_WEB, {"/admin/../a", "/a"}, {"/admin/%2e%2E/a", "/a"},
               {"/admin\\..\\a", "/a"}, {"/x//../a?b", "/x/a?b"}, {"/a/..;/b", "400"});
    gateway_stop(&g);
}

TEST(policies_judge_every_reading)
{
    gateway_start(&g, ORIGIN_HTTP);
    CHECK_ROWS(PATHS("DENY", "'/admin*'"), {"//admin", "403"}, {"/./admin", "403"},
               {"/%61dmin", "403"}, {"/a/../admin", "403"}, {"/\\admin", "403"});
    CHECK_ROWS(PATHS("ALLOW", "'/public/*'"), {"/public//a", "/public//a"},
               {"/%70ublic/a", "/public/a"}, {"/./public/a", "/public/a"},
               {"/public\\a", "/public/a"}, {"/public/../admin", "403"});
    gateway_stop(&g);
}

TEST(a_first_segment_may_be_read_as_a_host)
{
    gateway_start(&g, ORIGIN_HTTP);
    CHECK_ROWS(PATHS("DENY", "'/admin*'"), {"//x/admin", "/x/admin"}, {"/\\x\\admin", "/x/admin"},
               {"//x/y", "//x/y"});
    gateway_stop(&g);
}

TEST(a_spelling_must_have_the_same_route)
{
    gateway_start(&g, ORIGIN_HTTP);
    CHECK_ROWS(ROUTES("{match: [{uri: {prefix: /admin}}], directResponse: {status: 403}}, "
                      "{match: [{uri: {prefix: /a/b}}], " TO_WEB "}, "
                      "{match: [{uri: {prefix: /old/}}], rewrite: {uri: /}, " TO_WEB "}"),
               {"//admin", "403"}, {"/a/b//c", "/a/b//c"}, {"/a//b", "/a/b"},
               {"/old//x/admin", "/x/admin"});
    gateway_stop(&g);
}

TEST(a_route_that_refuses_matches_its_path_in_any_case)
{
    gateway_start(&g, ORIGIN_HTTP);
    CHECK_ROWS(ROUTES("{match: [{uri: {prefix: /admin}}, {uri: {regex: '/s/[^/]+/key'}}, "
                      "{uri: {regex: '/u/[A-Z]+'}}], directResponse: {status: 403}}, "
                      "{match: [{uri: {prefix: /down}}], directResponse: {status: 503}}, "
                      "{" TO_WEB "}"),
               {"/Admin", "403"}, {"/S/a/KEY", "403"}, {"/u/A", "403"}, {"/u/a", "/u/a"},
               {"/Down", "/Down"});
    gateway_stop(&g);
}

#define DENY(operation)                                                                            \
    ALL_TO_WEB POLICY("{action: DENY, rules: [{to: [{operation: {" operation "}}]}]}")

TEST(a_value_that_refuses_may_have_another_spelling)
{
    gateway_start(&g, ORIGIN_HTTP);
    CHECK_ROWS(DENY("paths: [//admin]"), {"/admin", "403"}, {"/x", "/x"});
    CHECK_ROWS(DENY("methods: [get]"), {"/x", "403"});
    CHECK_ROWS(DENY("hosts: ['*.test.']"), {"/x", "403"});
    CHECK_ROWS(DENY("notMethods: [get], paths: [/x]"), {"/x", "403"}, {"/y", "/y"});
    gateway_stop(&g);
}

TEST(a_spelling_escapes_no_password_and_no_rate_limit)
{
    gateway_start(&g, ORIGIN_HTTP);
    CHECK_ROWS(ALL_TO_WEB POLICY("{action: CUSTOM, provider: {credentialName: staff}, rules: [{to: "
                                 "[{operation: {paths: ['/admin*']}}]}]}"),
               {"//x/admin", "/x/admin"}, {"//x/y", "//x/y"});
    CHECK_ROWS(ALL_TO_WEB DOCUMENT("weft", "RateLimit", "login",
                                   "{limits: [{name: a, pathPrefix: /login, requests: 9, interval: "
                                   "1s}]}"),
               {"//x/login", "/x/login"}, {"//x/y", "//x/y"});
    gateway_stop(&g);
}

TEST(an_application_gets_the_path_that_its_authorizer_saw)
{
    gateway_start(&g, ORIGIN_HTTP);
    CHECK_ROWS(ALL_TO_WEB MESH_CONFIG("{extensionProviders: [{name: login, envoyExtAuthzHttp: "
                                      "{service: web.default.svc.cluster.local, port: 80}}]}")
                   POLICY("{action: CUSTOM, provider: {name: login}, rules: [{to: [{operation: "
                          "{paths: ['/staff/*']}}]}]}"),
               {"/staff//a", "/staff/a"}, {"/s3//a", "/s3//a"});
    gateway_stop(&g);
}

TEST(a_setting_forwards_normalized_paths)
{
    gateway_start(&g, ORIGIN_HTTP);
    CHECK_ROWS(ALL_TO_WEB MESH_CONFIG("{pathNormalization: {normalization: MERGE_SLASHES}}"),
               {"/a//%62", "/a/b"});
    gateway_stop(&g);
}
