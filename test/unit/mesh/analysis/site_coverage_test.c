/* Which changes of a site let requests avoid a policy. */
#include "mesh/analysis/validate_set.h"

#include "mesh/document/copy.h"
#include "test/unit/fixtures/doc_world.h"

#define SERVER(port, hosts)                                                                        \
    "{port: {number: " port ", name: p" port ", protocol: HTTP}, hosts: [" hosts "]}"
#define SITE(ns, gateway, servers)                                                                 \
    "---\napiVersion: networking.istio.io/v1\nkind: Gateway\nmetadata: {name: a, namespace: " ns   \
    ", labels: {weft/site: a.test}}\nspec: {selector: {app: " gateway "}, servers: [" servers      \
    "]}\n"
#define POLICY(kind, app, more)                                                                    \
    "---\napiVersion: security.istio.io/v1\nkind: " kind "\nmetadata: {name: p, namespace: shop}"  \
    "\nspec: {selector: {matchLabels: {app: " app "}}" more "}\n"
#define RULE(app, action, rule)                                                                    \
    POLICY("AuthorizationPolicy", app, ", action: " action ", rules: [{" rule "}]")
#define DENY(app, operation) RULE(app, "DENY", "to: [{operation: {" operation "}}]")

#define BEFORE   SITE("shop", "edge", SERVER("80", "a.test"))
#define MOVED    SITE("shop", "front", SERVER("80", "a.test"))
#define NEW_HOST SITE("shop", "edge", SERVER("80", "a.test, b.test"))
#define NEW_PORT SITE("shop", "edge", SERVER("80", "a.test") ", " SERVER("81", "a.test"))

static size_t list_workloads(void *arg, struct arena *a, struct known_workload **out)
{
    static const char *const names[] = {"edge", "front", "web"};

    (void)arg;
    *out = ARENA_ARRAY(a, COUNT(names), struct known_workload);
    for (size_t i = 0; i < COUNT(names); i++) {
        struct label *app = ARENA_NEW(a, struct label);

        *app = (struct label){STR("app"), str_from(names[i])};
        (*out)[i] = (struct known_workload){.role = i < 2 ? ROLE_OF_GATEWAY : ROLE_OF_SERVICE,
                                            .ns = STR("shop"),
                                            .name = app->value,
                                            .account = app->value,
                                            .labels = {app, 1}};
    }
    return COUNT(names);
}

/* Return the code of the error about a policy that a change causes, or 0. */
static int refusal_of(const char *stored, const char *sent)
{
    const struct validate_scope scope = {.workloads = list_workloads};
    struct validate_index *index = validate_index_new(STR("cluster.local"));
    struct docs old, d;
    int code = 0;

    docs_parse(&old, str_from(stored), SYNTAX_YAML);
    docs_parse(&d, str_from(sent), SYNTAX_YAML);
    CHECK(old.result == 0 && d.result == 0);
    for (size_t i = 0; i < old.objects.count; i++)
        validate_index_set(index, object_copy(old.objects.items[i], &old.arena), true);
    validate_change(index, &d.objects, 0, &scope, &d.findings);
    for (const struct finding *x = d.findings.first; x; x = x->next) {
        if (x->severity == SEVERITY_ERROR)
            code = (int)x->code;
    }
    validate_index_free(index);
    docs_done(&old);
    docs_done(&d);
    return code;
}

TEST(a_new_gateway_port_or_host_is_compared_with_each_policy_of_the_site)
{
    enum { LEAVES = FIND_SITE_LEAVES_POLICY, AVOIDS = FIND_HOST_AVOIDS_POLICY };
    static const char *const changes[] = {BEFORE, MOVED, NEW_HOST, NEW_PORT};
    static const struct {
        const char *stored;
        int codes[4]; /* for each of the changes */
    } rows[] = {
        {BEFORE DENY("edge", "hosts: [a.test], ports: ['80']"), {0, LEAVES, AVOIDS, LEAVES}},
        {BEFORE DENY("edge", "hosts: ['*.test']"), {0, LEAVES, 0, 0}},
        {BEFORE DENY("edge", "paths: [/admin]"), {0, LEAVES, 0, 0}},
        {BEFORE DENY("edge", "hosts: [other.test]"), {0}},
        {BEFORE DENY("edge", "ports: ['443']"), {0}},
        {BEFORE DENY("front", "paths: [/admin]"), {0}},
        {BEFORE DENY("web", "hosts: [a.test], ports: ['8000']"), {0, 0, AVOIDS, 0}},
        {BEFORE RULE("edge", "DENY", "when: [{key: connection.sni, values: [a.test]}]"),
         {0, LEAVES, LEAVES, 0}},
        {BEFORE RULE("edge", "ALLOW", "to: [{operation: {hosts: [a.test]}}]"), {0, LEAVES, 0, 0}},
        {BEFORE RULE("edge", "AUDIT", ""), {0}},
        {BEFORE POLICY("RequestAuthentication", "edge", ""), {0, LEAVES, 0, 0}},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        for (size_t k = 0; k < COUNT(changes); k++) {
            if (refusal_of(rows[i].stored, changes[k]) != rows[i].codes[k])
                fail_msg("row %zu, change %zu", i, k);
        }
    }
}

#define COPY(app, more)                                                                            \
    "---\napiVersion: security.istio.io/v1\nkind: AuthorizationPolicy\nmetadata: {name: copy, "    \
    "namespace: shop}\nspec: {selector: {matchLabels: {app: " app "}}" more "}\n"
#define DENIES(path) ", action: DENY, rules: [{to: [{operation: {paths: [" path "]}}]}]"

TEST(a_change_passes_once_the_policy_or_a_copy_covers_it)
{
    static const struct {
        const char *stored, *sent;
        bool passes;
    } rows[] = {
        {BEFORE DENY("edge", "paths: [/a]"), MOVED DENY("front", "paths: [/a]"), true},
        {BEFORE DENY("edge", "paths: [/a]"), MOVED DENY("edge", "paths: [/a]"), false},
        {BEFORE DENY("edge", "paths: [/a]"), MOVED COPY("front", DENIES("/a")), true},
        {BEFORE DENY("edge", "paths: [/a]") COPY("front", DENIES("/a")), MOVED, true},
        {BEFORE DENY("edge", "paths: [/a]") COPY("front", DENIES("/b")), MOVED, false},
        {BEFORE RULE("edge", "ALLOW", "") COPY("front", ""), MOVED, true},
        {BEFORE DENY("edge", "paths: [/a]"), SITE("shop", "later", SERVER("80", "a.test")), false},
        {BEFORE DENY("edge", "paths: [/a]") COPY("later", DENIES("/a")),
         SITE("shop", "later", SERVER("80", "a.test")), true},
        {BEFORE DENY("edge", "hosts: [a.test]"), NEW_HOST DENY("edge", "hosts: [a.test]"), false},
        {BEFORE DENY("edge", "hosts: [a.test]"), NEW_HOST DENY("edge", "hosts: ['*.test']"), true},
        {BEFORE DENY("edge", "ports: ['80']"), NEW_PORT DENY("edge", "ports: ['80', '81']"), true},
        {BEFORE, NEW_HOST DENY("edge", "hosts: [a.test]"), false},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        if ((refusal_of(rows[i].stored, rows[i].sent) == 0) != rows[i].passes)
            fail_msg("row %zu", i);
    }
}
