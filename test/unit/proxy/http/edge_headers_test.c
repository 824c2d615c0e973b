/* The headers of a gateway's clients: what rules see of them, and what the application gets. */
#include "test/unit/fixtures/gateway_world.h"

#include "proxy/http/edge_headers.h"

#define FORGED                                                                                     \
    "X-Forwarded-For: 192.0.2.66\r\nX-Real-IP: 192.0.2.66\r\nX-Forwarded-Host: bank.test\r\n"      \
    "Forwarded: for=192.0.2.66\r\nX-Forwarded-Proto: https\r\nX-Forwarded-Port: 1\r\n"             \
    "X-Forwarded-User: root\r\n"
#define TRUSTS_ONE MESH_CONFIG("{defaultConfig: {gatewayTopology: {numTrustedProxies: 1}}}")

static struct gateway_world g;

TEST(the_first_proxy_says_who_the_client_is)
{
    gateway_start(&g, ORIGIN_HTTP);
    gateway_apply(&g, ALL_TO_WEB);
    CHECK_INT(gateway_get(&g, "/", FORGED), 200);
    CHECK_TEXT(gateway_forwarded(&g, "x-forwarded-for"), "127.0.0.1");
    CHECK_TEXT(gateway_forwarded(&g, "x-real-ip"), "127.0.0.1");
    CHECK_TEXT(gateway_forwarded(&g, "x-forwarded-host"), "www.test");
    CHECK_TEXT(gateway_forwarded(&g, "x-forwarded-proto"), "http");
    CHECK_TEXT(gateway_forwarded(&g, "forwarded"), "for=127.0.0.1;host=www.test;proto=http");
    CHECK_TEXT(gateway_forwarded(&g, "x-forwarded-port"), "-");
    CHECK_TEXT(gateway_forwarded(&g, "x-forwarded-user"), "-");
    gateway_stop(&g);
}

TEST(no_spelling_of_such_a_header_reaches_the_application)
{
    gateway_start(&g, ORIGIN_HTTP);
    gateway_apply(&g, ALL_TO_WEB);
    for (const struct str *name = edge_forwarding_headers; name->n > 0; name++) {
        char fields[256];
        int n = snprintf(fields, sizeof(fields), "%s: forged\r\n", name->p);

        for (int i = 0; i <= n; i++)
            fields[n + i] = i < n && fields[i] == '-' ? '_' : fields[i];
        fields[2 * n] = 0;
        CHECK_INT(gateway_get(&g, "/headers", fields), 200);
        CHECK(!memmem(g.reply.body, g.reply.body_n, "forged", 6));
    }
    gateway_stop(&g);
}

TEST(a_trusted_proxy_is_believed_but_not_in_another_spelling)
{
    gateway_start(&g, ORIGIN_HTTP);
    gateway_apply(&g, ALL_TO_WEB TRUSTS_ONE);
    CHECK_INT(gateway_get(&g, "/", FORGED "X_Forwarded_For: a\r\nx_envoy_internal: true\r\n"), 200);
    CHECK_TEXT(gateway_forwarded(&g, "x-forwarded-for"), "192.0.2.66,127.0.0.1");
    CHECK_TEXT(gateway_forwarded(&g, "x-real-ip"), "192.0.2.66");
    CHECK_TEXT(gateway_forwarded(&g, "x-forwarded-proto"), "https");
    CHECK_TEXT(gateway_forwarded(&g, "x_forwarded_for"), "-");
    CHECK_TEXT(gateway_forwarded(&g, "x_envoy_internal"), "-");
    gateway_stop(&g);
}

#define TRUSTS(fields) ALL_TO_WEB MESH_CONFIG("{defaultConfig: {gatewayTopology: {" fields "}}}")

TEST(only_listed_proxies_are_believed)
{
    static const char *const rows[][3] = {
        {TRUSTS("trustedProxies: [10.0.0.0/8]"), "127.0.0.1", "http"},
        {TRUSTS("trustedProxies: [10.0.0.0/8], numTrustedProxies: 1"), "127.0.0.1", "http"},
        {TRUSTS("trustedProxies: [127.0.0.1]"), "10.0.0.1", "https"},
        {TRUSTS("trustedProxies: [127.0.0.1, 10.0.0.0/8]"), "192.0.2.7", "https"},
        {TRUSTS("trustedProxies: [127.0.0.1], numTrustedProxies: 3"), "192.0.2.66", "https"},
    };
    char wanted[128];

    gateway_start(&g, ORIGIN_HTTP);
    for (size_t i = 0; i < COUNT(rows); i++) {
        gateway_apply(&g, rows[i][0]);
        CHECK_INT(gateway_get(&g, "/", FORGED "X-Forwarded-For: 192.0.2.7:80, 10.0.0.1\r\n"), 200);
        CHECK_TEXT(gateway_forwarded(&g, "x-envoy-external-address"), rows[i][1]);
        CHECK_TEXT(gateway_forwarded(&g, "x-forwarded-proto"), rows[i][2]);
        CHECK_TEXT(gateway_forwarded(&g, "x-real-ip"), rows[i][1]);
        CHECK_TEXT(gateway_forwarded(&g, "x-forwarded-host"), "www.test");
        snprintf(wanted, sizeof(wanted), "for=%s;host=www.test;proto=%s", rows[i][1], rows[i][2]);
        CHECK_TEXT(gateway_forwarded(&g, "forwarded"), wanted);
    }
    gateway_stop(&g);
}

TEST(no_edit_of_a_route_brings_a_forged_address_back)
{
#define EDITS(edits) ROUTES("{" TO_WEB ", headers: {request: {" edits "}}}") TRUSTS_ONE
    static const char *const rows[] = {
        EDITS("set: {x-forwarded-proto: http}"),
        EDITS("set: {x-forwarded-proto: http}, add: {x-forwarded-for: 10.0.0.1}"),
        EDITS("set: {x-forwarded-proto: http}, remove: [x-real-ip]"),
    };

    gateway_start(&g, ORIGIN_HTTP);
    for (size_t i = 0; i < COUNT(rows); i++) {
        gateway_apply(&g, rows[i]);
        CHECK_INT(gateway_get(&g, "/", FORGED "X-Forwarded-For: 192.0.2.7\r\n"), 200);
        CHECK_TEXT(gateway_forwarded(&g, "forwarded"), "for=192.0.2.7;host=www.test;proto=http");
    }
    gateway_stop(&g);
}

TEST(a_route_has_the_last_word_on_the_headers_of_the_gateway)
{
    static const char *const names[] = {"x-envoy-attempt-count", "x-envoy-original-path",
                                        "x-envoy-original-host"};

    gateway_start(&g, ORIGIN_HTTP);
    gateway_apply(&g, ROUTES("{" TO_WEB ", rewrite: {authority: b.test, uri: /}, headers: {"
                             "response: {remove: [date]}, request: {set: {x-forwarded-proto: "
                             "'%REQ(x-edge)%'}, remove: [x-envoy-attempt-count, "
                             "x-envoy-original-path, x-envoy-original-host]}}}"));
    CHECK_INT(gateway_get(&g, "/", "x-edge: https\r\n"), 200);
    CHECK_TEXT(gateway_forwarded(&g, "forwarded"), "for=127.0.0.1;host=www.test;proto=https");
    for (size_t i = 0; i < COUNT(names); i++)
        CHECK_TEXT(gateway_forwarded(&g, names[i]), "-");
    CHECK_TEXT(field_in(g.reply.text, "date"), "-");
    CHECK_INT(gateway_get(&g, "/", "x-edge: a\";for=1.1.1.1\r\n"), 200);
    CHECK_TEXT(gateway_forwarded(&g, "forwarded"), "for=127.0.0.1;host=www.test");
    gateway_stop(&g);
}

TEST(a_redirect_keeps_the_spelling_of_the_path)
{
    static const char *const rows[][2] = {
        {"/a//%41?q", "https://www.test/a//%41?q"},
        {"/old/a//%41", "http://www.test/new/a//%41"},
        {"//old/%41", "http://www.test/new/A"},
        {"/old/../old/a", "http://www.test/new/a"},
    };

    gateway_start(&g, ORIGIN_HTTP);
    gateway_apply(&g, ROUTES("{match: [{uri: {prefix: /old/}}], redirect: {prefixRewrite: /new/}}, "
                             "{redirect: {scheme: https}}"));
    for (size_t i = 0; i < COUNT(rows); i++) {
        CHECK_INT(gateway_get(&g, rows[i][0], ""), 301);
        CHECK_TEXT(field_in(g.reply.text, "location"), rows[i][1]);
    }
    gateway_stop(&g);
}

TEST(forwarded_quotes_values_with_colons)
{
    struct http_head h;
    struct str value;
    struct arena a;

    arena_init(&a);
    http_head_init(&h, &a, true);
    h.authority = STR("www.test:8443");
    edge_add_forwarded(&h, STR("2001:db8::1"), true);
    CHECK(http_get(&h, STR("forwarded"), &value));
    CHECK_STR(value, "for=\"[2001:db8::1]\";host=\"www.test:8443\";proto=https");
    arena_done(&a);
}

TEST(an_underscore_passes_unless_a_route_writes_that_header)
{
    gateway_start(&g, ORIGIN_HTTP);
    gateway_apply(&g, ROUTES("{" TO_WEB ", headers: {request: {set: {x-user: nobody}, remove: "
                             "[x-role]}}}"));
    CHECK_INT(gateway_get(&g, "/", "x-amz-meta-user_id: 7\r\nx_user: root\r\nx_role: admin\r\n"),
              200);
    CHECK_TEXT(gateway_forwarded(&g, "x-amz-meta-user_id"), "7");
    CHECK_TEXT(gateway_forwarded(&g, "x-user"), "nobody");
    CHECK_TEXT(gateway_forwarded(&g, "x_user"), "-");
    CHECK_TEXT(gateway_forwarded(&g, "x_role"), "-");
    gateway_stop(&g);
}

TEST_WITH_MODULES(a_gateway_with_an_extension_drops_underscores)
{
    gateway_start(&g, ORIGIN_HTTP);
    gateway_apply(&g, ALL_TO_WEB "---\napiVersion: extensions.istio.io/v1alpha1\nkind: "
                                 "TrafficExtension\nmetadata: {name: x, namespace: default}\nspec: "
                                 "{lua: {inlineCode: 'function envoy_on_request(h) end'}}\n");
    CHECK_INT(gateway_get(&g, "/headers//a", "x_user: root\r\n"), 200);
    CHECK_TEXT(gateway_forwarded(&g, "x_user"), "-");
    CHECK(memmem(g.reply.body, g.reply.body_n, "GET /headers/a ", 15));
    gateway_stop(&g);
}

TEST(a_policy_refuses_a_header_in_either_spelling)
{
    gateway_start(&g, ORIGIN_HTTP);
    gateway_apply(&g, ALL_TO_WEB POLICY("{action: DENY, rules: [{when: [{key: "
                                        "'request.headers[x-role]', values: [admin]}]}]}"));
    CHECK_INT(gateway_get(&g, "/", "x_role: user\r\n"), 200);
    CHECK_INT(gateway_get(&g, "/", "x_role: admin\r\n"), 403);
    CHECK_INT(gateway_get(&g, "/", "x-role: user\r\nx_role: admin\r\n"), 403);
    gateway_stop(&g);
}

TEST(routes_and_policies_see_the_headers_of_the_connection)
{
    static const struct {
        const char *name, *value, *request;
    } rows[] = {
        {"content-length", "2", "Content-Length: 2\r\n\r\nab"},
        {"transfer-encoding", "chunked", "Transfer-Encoding: chunked\r\n\r\n0\r\n\r\n"},
        {"upgrade", "websocket", "Connection: Upgrade\r\nUpgrade: websocket\r\n\r\n"},
        {"connection", "a,close", "Connection: a\r\nConnection: close\r\n\r\n"},
        {"te", "trailers", "TE: trailers\r\n\r\n"},
        {"keep-alive", "max=5", "Keep-Alive: max=5\r\n\r\n"},
        {"x_a", "1", "X_A: 1\r\n\r\n"},
    };
    char documents[1024], request[256];

    gateway_start(&g, ORIGIN_HTTP);
    for (size_t i = 0; i < COUNT(rows); i++) {
        snprintf(request, sizeof(request), "GET / HTTP/1.1\r\nHost: a\r\n%s", rows[i].request);
        snprintf(documents, sizeof(documents),
                 ROUTES("{match: [{headers: {%s: {exact: '%s'}}}], directResponse: {status: 418}}, "
                        "{" TO_WEB "}"),
                 rows[i].name, rows[i].value);
        gateway_apply(&g, documents);
        CHECK_INT(gateway_send(&g, g.port, request), 418);
        CHECK_INT(gateway_get(&g, "/", ""), 200);
        snprintf(documents, sizeof(documents),
                 ALL_TO_WEB POLICY("{action: DENY, rules: [{when: [{key: 'request.headers[%s]', "
                                   "values: ['%s']}]}]}"),
                 rows[i].name, rows[i].value);
        gateway_apply(&g, documents);
        CHECK_INT(gateway_send(&g, g.port, request), 403);
        CHECK_INT(gateway_get(&g, "/", ""), 200);
    }
    gateway_stop(&g);
}

TEST(the_redirect_to_https_comes_before_policies)
{
    static const char get[] = "GET /a//b?c HTTP/1.1\r\nHost: www.test\r\n\r\n",
                      post[] = "POST / HTTP/1.1\r\nHost: www.test\r\nContent-Length: 0\r\n\r\n";

    gateway_start(&g, ORIGIN_HTTP);
    gateway_apply(&g, ALL_TO_WEB POLICY("{}"));
    CHECK_INT(gateway_get(&g, "/", ""), 403);
    CHECK_INT(gateway_send(&g, g.redirect_port, get), 301);
    CHECK_TEXT(field_in(g.reply.text, "location"), "https://www.test/a//b?c");
    CHECK_INT(gateway_send(&g, g.redirect_port, post), 308);
    gateway_apply(&g, ALL_TO_WEB POLICY("{}") TRUSTS_ONE);
    CHECK_INT(gateway_send(&g, g.redirect_port, get), 301);
    /* What came to the trusted proxy by HTTPS is served, and so is judged. */
    CHECK_INT(gateway_send(&g, g.redirect_port,
                           "GET / HTTP/1.1\r\nHost: a\r\nX-Forwarded-Proto: https\r\n\r\n"),
              403);
    gateway_stop(&g);
}
