/* Which changes of trust are refused for which stored policy. */
#include "mesh/analysis/validate_set.h"

#include "mesh/document/copy.h"
#include "test/unit/fixtures/doc_world.h"

#define CONFIG(spec)                                                                               \
    "---\napiVersion: mesh.istio.io/v1alpha1\nkind: MeshConfig\n"                                  \
    "metadata: {name: default, namespace: istio-system}\nspec: {" spec "}\n"
#define PLAIN CONFIG("")
#define PODS                                                                                       \
    CONFIG("caCertificates: [{trustDomains: [cluster.local], "                                     \
           "pem: \"-----BEGIN CERTIFICATE-----\\nAA==\\n-----END CERTIFICATE-----\\n\"}]")
#define ALIAS CONFIG("trustDomainAliases: [old.test]")
#define RULE(action, rule)                                                                         \
    "---\napiVersion: security.istio.io/v1\nkind: AuthorizationPolicy\nmetadata: {name: p}\n"      \
    "spec: {action: " action ", rules: [{" rule "}]}\n"
#define FROM(action, source) RULE(action, "from: [{source: {" source "}}]")
#define DESK(domain)         domain "/ns/a/sa/desk"
#define FORMER               "principals: [" DESK("cluster.local") "]"
#define OWN                  "principals: [" DESK("vm.local") "]"
#define BOTH                 "principals: [" DESK("cluster.local") ", " DESK("vm.local") "]"

static bool is_refused(const char *stored, const char *sent)
{
    const struct validate_scope scope = {.trust_domain = "vm.local"};
    struct validate_index *index = validate_index_new(STR("cluster.local"));
    struct docs old, d;
    bool is = false;

    docs_parse(&old, str_from(stored), SYNTAX_YAML);
    docs_parse(&d, str_from(sent), SYNTAX_YAML);
    CHECK(old.result == 0 && d.result == 0);
    for (size_t i = 0; i < old.objects.count; i++)
        validate_index_set(index, object_copy(old.objects.items[i], &old.arena), true);
    validate_change(index, &d.objects, 0, &scope, &d.findings);
    for (const struct finding *x = d.findings.first; x; x = x->next) {
        if (x->severity != SEVERITY_ERROR)
            continue;
        CHECK(str_contains(x->object, "default/p") && str_contains(x->hint, "vm.local"));
        is = true;
    }
    validate_index_free(index);
    docs_done(&old);
    docs_done(&d);
    return is;
}

TEST(a_change_of_trust_is_refused_if_a_stored_policy_would_admit_more)
{
    static const struct {
        const char *stored, *sent;
        bool is_refused;
    } rows[] = {
        {PLAIN FROM("DENY", FORMER), PODS, true},
        {PLAIN FROM("DENY", FORMER), PODS FROM("DENY", FORMER), true},
        {PLAIN FROM("DENY", FORMER), PODS FROM("DENY", OWN), false},
        {PLAIN FROM("DENY", FORMER), PODS FROM("DENY", BOTH), false},
        {PLAIN FROM("DENY", BOTH), PODS, false},
        {PLAIN, PODS FROM("DENY", FORMER), false},
        {PLAIN FROM("AUDIT", FORMER), PODS, false},
        {PLAIN FROM("ALLOW", FORMER), PODS, true},
        {PLAIN FROM("ALLOW", OWN), PODS, false},
        {PLAIN FROM("ALLOW", "principals: ['*']"), PODS, false},
        {PLAIN FROM("ALLOW", "notPrincipals: [" DESK("cluster.local") "]"), PODS, true},
        {PLAIN FROM("DENY", "trustDomains: [cluster.local]"), PODS, true},
        {PLAIN RULE("DENY", "when: [{key: source.principal, values: [" DESK("cluster.local") "]}]"),
         PODS, true},
        {PLAIN FROM("ALLOW", "namespaces: [a]"), PODS, true},
        {PLAIN FROM("ALLOW", "serviceAccounts: [a/desk]"), PODS, true},
        {PLAIN FROM("ALLOW", "namespaces: [a], trustDomains: [vm.local]"), PODS, false},
        {PLAIN FROM("ALLOW", "namespaces: [a], trustDomains: [vm.local, cluster.local]"), PODS,
         false},
        {PLAIN FROM("DENY", "namespaces: [a]"), PODS, false},
        {PLAIN FROM("DENY", "notNamespaces: [a]"), PODS, true},
        {PODS FROM("ALLOW", "namespaces: [a]"), PODS, false},
        {PODS FROM("ALLOW", FORMER), PLAIN, true},
        {PODS FROM("DENY", FORMER), PLAIN, false},
        {ALIAS FROM("DENY", "principals: [" DESK("old.test") "]"), PLAIN, true},
        {ALIAS FROM("ALLOW", "principals: [" DESK("old.test") "]"), PLAIN, false},
        {PLAIN FROM("ALLOW", "principals: [" DESK("old.test") "]"), ALIAS, false},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        if (is_refused(rows[i].stored, rows[i].sent) != rows[i].is_refused)
            fail_msg("row %zu", i);
    }
}
