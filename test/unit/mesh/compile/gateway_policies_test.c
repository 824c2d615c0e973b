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

#define FOR_ALL                                                                                    \
    "apiVersion: security.istio.io/v1\nkind: AuthorizationPolicy\nmetadata: {name: %s, "           \
    "namespace: default}\nspec: {action: %s, rules: [{from: [{source: {ipBlocks: [%s]}}]}]}\n"
#define ISSUER                                                                                     \
    "apiVersion: security.istio.io/v1\nkind: RequestAuthentication\nmetadata: {name: a, "          \
    "namespace: default}\nspec: {jwtRules: [{issuer: 'https://a.test'}]}\n"

/* Two restricted sites, and policies for all with so many blocks. */
static void compile_sites(struct world *w, size_t blocks, const struct listener *out[2])
{
    static const char *const hosts[] = {"a.test", "b.test"};
    const struct addr at = {.family = 4, .port = 443};

    world_init(w);
    world_local(w, "default", "edge", 0, "", "gw=edge");
    for (size_t i = 0; i < blocks; i++)
        buf_printf(&w->text, "%s10.0.%zu.%zu", i ? ", " : "", i / 256, i % 256);
    world_apply(w, arena_printf(&w->arena, FOR_ALL, "in", "ALLOW", "10.0.0.0/8").p);
    world_apply(w, arena_printf(&w->arena, FOR_ALL, "out", "DENY",
                                arena_str(&w->arena, buf_str(&w->text)).p)
                       .p);
    world_apply(w, ISSUER);
    for (size_t i = 0; i < COUNT(hosts); i++)
        world_apply(w, arena_printf(&w->arena, SITE, i, hosts[i], i, hosts[i]).p);
    world_compile(w);
    for (size_t i = 0; i < COUNT(hosts); i++)
        out[i] = snapshot_chain(w->s, &at, str_from(hosts[i]));
}

TEST(chains_share_the_rules_of_their_port)
{
    const struct listener *l[2];
    struct world w;

    compile_sites(&w, 1, l);
    CHECK(l[0]->token_count == 1 && l[0]->tokens == l[1]->tokens);
    CHECK_INT(l[0]->policy_count, 2);
    CHECK(l[0]->policies[0].action == POLICY_DENY && l[0]->policies[0].rule_count == 2);
    CHECK(l[0]->policies[1].action == POLICY_ALLOW && l[0]->policies[1].rule_count == 1);
    CHECK(l[0]->policies[1].rules == l[1]->policies[1].rules);
    world_done(&w);
}

TEST(many_refused_blocks_are_not_copied_to_each_chain)
{
    const struct listener *l[2], *next;
    struct world w;

    compile_sites(&w, 1000, l);
    CHECK_INT(l[0]->policy_count, 3);
    CHECK_STR(l[0]->policies[0].rules[0].name, "ns[default]-policy[s0]-rule[0]");
    CHECK_STR(l[0]->policies[1].rules[0].name, "ns[default]-policy[out]-rule[0]");
    CHECK(l[0]->policies[1].action == POLICY_DENY && l[0]->policies[1].index.entry_count == 1000);
    CHECK(l[0]->policies[1].index.entries == l[1]->policies[1].index.entries);
    CHECK(l[0]->part.arena.bytes < 8000);
    /* A later site gets the rules that the others have kept. */
    world_apply(&w, arena_printf(&w.arena, SITE, (size_t)2, "c.test", (size_t)2, "c.test").p);
    world_compile(&w);
    next = snapshot_chain(w.s, &l[0]->at, STR("c.test"));
    CHECK(snapshot_chain(w.s, &l[0]->at, STR("a.test")) == l[0] && next->common == l[0]->common);
    world_done(&w);
}
