/* A client of a gateway sends the headers in which an authorizer names it. */
#include "test/unit/fixtures/gateway_world.h"

#define PROVIDER(service, more, hops)                                                              \
    MESH_CONFIG("{defaultConfig: {gatewayTopology: {numTrustedProxies: " hops "}}, "               \
                "extensionProviders: [{name: staff, envoyExtAuthzHttp: {service: " service         \
                ".default.svc.cluster.local, port: 80, " more "headersToUpstreamOnAllow: "         \
                "[X-User, remote_user, id, 'x-forwarded-*', '*-groups', 'x-*', cookie]}}]}")
#define STAFF PROVIDER("web", "", "0")
#define LOGIN_AT(operation)                                                                        \
    "{action: CUSTOM, provider: {name: staff}, rules: [{to: [{operation: {" operation "}}]}]}"
#define EVERYWHERE POLICY(LOGIN_AT("paths: ['*']"))
#define ELSEWHERE  POLICY(LOGIN_AT("hosts: [other.test]"))
#define FORGED                                                                                     \
    "X-User: forged\r\nx_user: forged\r\nx-user: forged\r\nremote_user: forged\r\nid: forged\r\n"  \
    "Remote-User: forged\r\nx-forwarded-email: forged\r\nmy_groups: forged\r\nx.user: forged\r\n"

static struct gateway_world g;

TEST(they_are_removed_whether_or_not_the_authorizer_is_asked)
{
    static const char *const meshes[] = {
        ALL_TO_WEB STAFF EVERYWHERE,
        ALL_TO_WEB STAFF ELSEWHERE,
        ALL_TO_WEB STAFF POLICY(LOGIN_AT("notPaths: [/headers]")),
        ALL_TO_WEB PROVIDER("web", "", "1") EVERYWHERE,
        ALL_TO_WEB PROVIDER("web", "failOpen: true, pathPrefix: /status/503, ", "0") EVERYWHERE,
        ALL_TO_WEB PROVIDER("web", "includeRequestHeadersInCheck: [x-user], ", "0") EVERYWHERE,
        ALL_TO_WEB PROVIDER("missing", "", "0") ELSEWHERE,
    };

    gateway_start(&g, ORIGIN_HTTP);
    for (size_t i = 0; i < COUNT(meshes); i++) {
        gateway_apply(&g, meshes[i]);
        CHECK_INT(gateway_get(&g, "/headers", FORGED "cookie: a\r\nx-other: b\r\n"), 200);
        if (memmem(g.reply.body, g.reply.body_n, "forged", 6))
            fail_msg("row %zu: %.*s", i, (int)g.reply.body_n, g.reply.body);
        CHECK_TEXT(gateway_forwarded(&g, "cookie"), "a");
        CHECK_TEXT(gateway_forwarded(&g, "x-other"), "b");
    }
    gateway_stop(&g);
}

TEST(a_trusted_proxy_still_names_the_address)
{
    gateway_start(&g, ORIGIN_HTTP);
    gateway_apply(&g, ALL_TO_WEB PROVIDER("web", "", "1") EVERYWHERE);
    CHECK_INT(gateway_get(&g, "/", "x-forwarded-for: 192.0.2.1\r\n"), 200);
    CHECK_TEXT(gateway_forwarded(&g, "x-forwarded-for"), "192.0.2.1,127.0.0.1");
    gateway_stop(&g);
}

TEST(an_authorizer_gets_those_that_it_asks_for)
{
    gateway_start(&g, ORIGIN_HTTP);
    gateway_apply(&g, ROUTES("{directResponse: {status: 204}}")
                          PROVIDER("web", "includeRequestHeadersInCheck: [id], ", "0") EVERYWHERE);
    CHECK_INT(gateway_get(&g, "/", FORGED), 204);
    CHECK_TEXT(gateway_forwarded(&g, "id"), "forged");
    CHECK_TEXT(gateway_forwarded(&g, "x-user"), "-");
    gateway_stop(&g);
}

TEST(trailers_lose_what_a_head_loses)
{
    gateway_start(&g, ORIGIN_HTTP);
    gateway_apply(&g, ALL_TO_WEB STAFF ELSEWHERE);
    CHECK_INT(gateway_send(
                  &g, g.port,
                  "POST /headers HTTP/1.1\r\nHost: www.test\r\ntransfer-encoding: chunked\r\n\r\n"
                  "1\r\na\r\n0\r\nx-user: forged\r\nx_envoy_internal: forged\r\nx-sum: 1\r\n\r\n"),
              200);
    pthread_mutex_lock(&g.instances[0].lock);
    CHECK_TEXT(g.instances[0].last_trailers, "x-sum: 1\r\n\r\n");
    pthread_mutex_unlock(&g.instances[0].lock);
    gateway_stop(&g);
}
