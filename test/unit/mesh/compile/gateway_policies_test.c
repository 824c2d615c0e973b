/* Which policies and limits the listeners of a gateway get. */
#include "test/unit/fixtures/compile_world.h"

#define SITE                                                                                       \
    "apiVersion: networking.istio.io/v1\nkind: Gateway\nmetadata: {name: s%zu, namespace: "        \
    "default}\n"                                                                                   \
    "spec: {selector: {gw: edge}, servers: [{port: {number: 443, name: a, protocol: HTTPS}, "      \
    "hosts: ['%s'], "                                                                              \
    "tls: {mode: SIMPLE, serverCertificate: /c, privateKey: /k}}]}\n---\n"                         \
    "apiVersion: security.istio.io/v1\nkind: AuthorizationPolicy\nmetadata: {name: s%zu, "         \
    "namespace: default}\n"                                                                        \
    "spec: {action: DENY, rules: [{when: [{key: connection.sni, values: ['%s']}]}]}\n"
#define OTHERS                                                                                     \
    "apiVersion: security.istio.io/v1\nkind: AuthorizationPolicy\nmetadata: {name: login, "        \
    "namespace: default}\n"                                                                        \
    "spec: {action: CUSTOM, provider: {name: p}, rules: [{to: [{operation: {ports: "               \
    "['80']}}]}]}\n---\n"                                                                          \
    "apiVersion: weft/v1\nkind: RateLimit\nmetadata: {name: other, namespace: default}\n"          \
    "spec: {limits: [{name: a, route: other, requests: 1}]}\n"

TEST(a_chain_has_only_the_rules_that_can_match_its_names)
{
    static const struct {
        const char *host, *visited;
        size_t rules;
    } rows[] = {
        {"a.test", "a.test", 1},     {"b.test", "b.test", 1},         {"*.c.test", "x.c.test", 3},
        {"d.c.test", "d.c.test", 2}, {"*.e.c.test", "x.e.c.test", 2},
    };
    const struct addr at = {.family = 4, .port = 443};
    struct world w;

    world_init(&w);
    world_local(&w, "default", "edge", 0, "", "gw=edge");
    world_apply(&w, OTHERS);
    for (size_t i = 0; i < COUNT(rows); i++)
        world_apply(&w, arena_printf(&w.arena, SITE, i, rows[i].host, i, rows[i].host).p);
    world_compile(&w);
    for (size_t i = 0; i < COUNT(rows); i++) {
        const struct listener *l = snapshot_chain(w.s, &at, str_from(rows[i].visited));

        CHECK(l && l->policy_count == 1 && l->limit_count == 0);
        CHECK_INT(l->policies[0].rule_count, rows[i].rules);
        /* It knows the provider, so that it removes the provider's headers. */
        CHECK(l->authorizer_count == 1 && l->authorizers[0].rule_count == 1);
        CHECK_INT(l->authorizers[0].rules[0].rule_count, 0);
    }
    world_done(&w);
}
