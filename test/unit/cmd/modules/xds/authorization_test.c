/* The rules of several sets in one RBAC filter. */
#include "cmd/modules/envoy/translate/parts.h"

#include "test/test.h"

static struct policy_set deny_port(struct arena *a, uint16_t port)
{
    struct pattern *value = ARENA_NEW(a, struct pattern);
    struct condition *condition = ARENA_NEW(a, struct condition);
    struct clause *clause = ARENA_NEW(a, struct clause);
    struct clause_group *group = ARENA_NEW(a, struct clause_group);
    struct authorization_rule *rule = ARENA_NEW(a, struct authorization_rule);

    *value = (struct pattern){.kind = PATTERN_PORT, .port = port};
    *condition = (struct condition){
        .attribute.id = ATTRIBUTE_DOWNSTREAM_LOCAL_PORT, .one_of = value, .one_of_count = 1};
    *clause = (struct clause){condition, 1};
    *group = (struct clause_group){clause, 1};
    *rule = (struct authorization_rule){STR("same"), group, 1};
    return (struct policy_set){.action = POLICY_DENY, .rules = rule, .rule_count = 1};
}

TEST(different_rules_with_one_name_are_both_sent)
{
    static const uint16_t ports[] = {80, 443, 80};
    const struct listener l = {.kind = LISTENER_GATEWAY};
    struct translator t = {.listener = &l};
    const struct node *policies;
    struct msg rules;

    arena_init(&t.arena);
    rules = msg_new(&t.arena);
    for (size_t i = 0; i < COUNT(ports); i++) {
        const struct policy_set set = deny_port(&t.arena, ports[i]);

        envoy_rules(&t, rules, &set);
    }
    policies = node_get(rules.node, STR("policies"));
    CHECK_INT(policies->count, 2);
    CHECK(!node_twin(policies) && !node_eq(policies->first, policies->last));
    arena_done(&t.arena);
}
