/* Which inbound listeners share their policies. */
#include "test/unit/fixtures/compile_world.h"

#define POLICY(name, spec)                                                                         \
    "---\n{apiVersion: security.istio.io/v1, kind: AuthorizationPolicy, metadata: {name: " name    \
    ", namespace: default}, spec: " spec "}\n"

TEST(services_share_their_policies_only_if_they_have_the_same)
{
    const struct listener *l[4];
    struct world w;

    world_init(&w);
    world_local(&w, "default", "a", 8080, "http", "app=a");
    world_local(&w, "default", "b", 8081, "tcp", "app=b");
    world_local(&w, "default", "c", 8082, "http", "app=c");
    world_local(&w, "default", "d", 8083, "http", "app=d")->former_port = 9000;
    world_apply(&w, POLICY("all", "{rules: [{to: [{operation: {ports: ['8083']}}]}]}")
                        POLICY("c", "{selector: {matchLabels: {app: c}}, rules: [{}]}"));
    world_compile(&w);
    for (size_t i = 0; i < COUNT(l); i++)
        l[i] = snapshot_inbound(w.s, (uint16_t)(8080 + i));
    CHECK(l[0]->policies == l[1]->policies && l[0]->policies[0].rule_count == 1);
    CHECK_INT(l[2]->policies[0].rule_count, 2);
    CHECK_INT(l[0]->policies[0].rules[0].groups[0].clauses[0].conditions[0].one_of[0].port, 8083);
    CHECK_INT(l[3]->policies[0].rules[0].groups[0].clauses[0].conditions[0].one_of[0].port, 9000);
    world_done(&w);
}
