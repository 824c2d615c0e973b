/* Which rules still admit a caller that weft allow has removed. */
#include "cmd/operation/allow_rules.h"

#include "mesh/format/findings.h"
#include "mesh/format/yaml.h"
#include "test/test.h"

#define FROM(source) "from: [{source: {" source "}}]"
#define ADMIN        ", to: [{operation: {paths: [/admin]}}]"
#define WEB          "vm.local/ns/shop/sa/web"

TEST(a_rule_names_a_caller_by_any_field_of_a_source)
{
    enum { NOT, SOME_CALLS, ALL_CALLS };
    static const struct {
        const char *rule, *caller;
        int match;
    } rows[] = {
        {"", WEB, ALL_CALLS},
        {"to: [{operation: {paths: [/up]}}]", WEB, NOT},
        {FROM("principals: [" WEB "]") ADMIN, WEB, SOME_CALLS},
        {FROM("principals: [cluster.local/ns/shop/sa/web]"), WEB, ALL_CALLS},
        {FROM("principals: [other.test/ns/shop/sa/web]"), WEB, NOT},
        {FROM("principals: ['*/sa/web']"), WEB, ALL_CALLS},
        {FROM("principals: ['*']"), "*", ALL_CALLS},
        {FROM("principals: ['*']"), "10.0.0.1", NOT},
        {FROM("namespaces: ['sh*']"), WEB, ALL_CALLS},
        {FROM("namespaces: [shop], notPrincipals: [" WEB "]"), WEB, NOT},
        {FROM("namespaces: [shop], requestPrincipals: ['*']"), WEB, SOME_CALLS},
        {FROM("notNamespaces: [lab]"), WEB, ALL_CALLS},
        {FROM("serviceAccounts: [web]"), WEB, ALL_CALLS},
        {FROM("serviceAccounts: [lab/web]"), WEB, NOT},
        {FROM("trustDomains: [vm.local]"), WEB, ALL_CALLS},
        {FROM("requestPrincipals: ['*']"), WEB, NOT},
        {FROM("ipBlocks: [10.0.0.0/8]"), WEB, NOT},
        {FROM("ipBlocks: [10.0.0.0/8]"), "10.0.0.1", ALL_CALLS},
        {FROM("ipBlocks: [10.0.0.0/8], notIpBlocks: [10.0.0.1]"), "10.0.0.1", NOT},
        {FROM("ipBlocks: [10.0.0.1]"), "10.0.0.0/8", SOME_CALLS},
        {FROM("ipBlocks: [10.0.0.0/8], notIpBlocks: [10.0.0.1]"), "10.0.0.0/24", SOME_CALLS},
        {FROM("remoteIpBlocks: [10.0.0.2]"), "10.0.0.1", NOT},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        const struct allow_caller c = {str_from(rows[i].caller), STR("vm.local"), false};
        struct node_document *policy;
        struct arena a;
        struct findings f;

        arena_init(&a);
        findings_init(&f, &a);
        CHECK(yaml_parse(arena_printf(&a, "metadata: {namespace: shop}\nspec: {rules: [{%s}]}",
                                      rows[i].rule),
                         STR("t.yaml"), &a, &policy, &f) == 0);
        if (allow_rules_admit(policy->root, &c) + allow_rules_refuse_all(policy->root, &c) !=
            rows[i].match)
            fail_msg("row %zu", i);
        arena_done(&a);
    }
}
