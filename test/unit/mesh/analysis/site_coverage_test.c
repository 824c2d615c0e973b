/* Which changes of a site let requests avoid a policy. */
#include "mesh/analysis/validate_set.h"

#include "mesh/document/copy.h"
#include "mesh/document/derivation.h"
#include "test/unit/fixtures/doc_world.h"

#define SERVER(port, hosts)                                                                        \
    "{port: {number: " port ", name: p" port ", protocol: HTTP}, hosts: [" hosts "]}"
#define ROUTES(name, ns, gateway, hosts, backend, more)                                            \
    "---\napiVersion: networking.istio.io/v1\nkind: VirtualService\nmetadata: {name: " name        \
    ", namespace: " ns "}\nspec: {hosts: [" hosts "], gateways: [" gateway "], " more              \
    "http: [{route: [{destination: {host: " backend "}}]}]}\n"
#define SITE(ns, gateway, servers)                                                                 \
    ROUTES("a", ns, "a", "'*'", "web", "")                                                         \
    GATEWAY(ns, "weft/site: a.test", gateway, servers)
#define GATEWAY(ns, labels, gateway, servers)                                                      \
    "---\napiVersion: networking.istio.io/v1\nkind: Gateway\nmetadata: {name: a, namespace: " ns   \
    ", labels: {" labels "}}\nspec: {selector: {app: " gateway "}, servers: [" servers "]}\n"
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
        struct label *app = ARENA_ARRAY(a, 2, struct label);

        app[0] = (struct label){STR("app"), str_from(names[i])};
        app[1] = (struct label){STR("gateway.networking.k8s.io/gateway-name"), app->value};
        (*out)[i] = (struct known_workload){.role = i < 2 ? ROLE_OF_GATEWAY : ROLE_OF_SERVICE,
                                            .ns = STR("shop"),
                                            .name = app->value,
                                            .account = app->value,
                                            .labels = {app, i < 2 ? 2 : 1}};
    }
    return COUNT(names);
}

static enum restoration restores;

/* Return the code of the error that a change causes, or 0. Its last documents are deleted. An
 * editor of `team` is not told of a.test. */
static int refusal_for(const char *team, const char *stored, const char *sent, size_t deletions)
{
    const struct validate_scope scope = {
        .workloads = list_workloads, .own_namespaces = str_from(team), .restores = restores};
    struct derivation *derived;
    struct validate_index *index = validate_index_new(STR("cluster.local"));
    struct docs old, d;
    int code = 0;

    docs_parse(&old, str_from(stored), SYNTAX_YAML);
    docs_parse(&d, str_from(sent), SYNTAX_YAML);
    CHECK(old.result == 0 && d.result == 0);
    for (size_t i = 0; i < old.objects.count; i++) {
        old.objects.items[i] = object_copy(old.objects.items[i], &old.arena);
        validate_index_set(index, old.objects.items[i], true);
    }
    derived = derive(old.objects.items, old.objects.count, STR("cluster.local"), NULL);
    validate_index_set_derivation(index, derived);
    validate_change(index, &d.objects, deletions, &scope, &d.findings);
    for (const struct finding *x = d.findings.first; x; x = x->next) {
        if (x->severity == SEVERITY_ERROR)
            code = (int)x->code;
        CHECK(!*team || !str_contains(x->detail, "a.test"));
        CHECK(!*team || x->object.n == 0 || (deletions == 0 && str_contains(x->object, team)));
    }
    validate_index_free(index);
    derivation_free(derived);
    docs_done(&old);
    docs_done(&d);
    return code;
}

static int refusal_of(const char *stored, const char *sent)
{
    return refusal_for("", stored, sent, 0);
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

#define PLAIN(gateway, servers) GATEWAY("shop", "", gateway, servers)
#define SHARED                  PLAIN("edge", SERVER("80", "'*'"))
#define ROUTE(name, hosts)      ROUTES(name, "shop", "a", hosts, "web", "")
#define OF_A                    DENY("edge", "hosts: [a.test], ports: ['80']")
#define API(kind, name, spec)                                                                      \
    "---\napiVersion: gateway.networking.k8s.io/v1\nkind: " kind "\nmetadata: {name: " name        \
    ", namespace: shop}\nspec: {" spec "}\n"
#define LISTENER(name, port)                                                                       \
    API("Gateway", name,                                                                           \
        "gatewayClassName: istio, listeners: [{name: h, protocol: HTTP, port: " port "}]")
#define HTTP_ROUTE(name, parent, hosts)                                                            \
    API("HTTPRoute", name,                                                                         \
        "parentRefs: [{name: " parent "}], hostnames: [" hosts                                     \
        "], rules: [{backendRefs: [{name: web, port: 80}]}]")
#define ATTACHED(gateway, operation)                                                               \
    "---\napiVersion: security.istio.io/v1\nkind: AuthorizationPolicy\nmetadata: {name: p, "       \
    "namespace: shop}\nspec: {targetRefs: [{group: gateway.networking.k8s.io, kind: Gateway, "     \
    "name: " gateway "}], action: DENY, rules: [{to: [{operation: {" operation "}}]}]}\n"

TEST_WITH_MODULES(any_route_keeps_its_policies_and_other_routes_are_free)
{
    enum { LEAVES = FIND_SITE_LEAVES_POLICY, AVOIDS = FIND_HOST_AVOIDS_POLICY };
    static const char istio[] = SHARED ROUTE("r", "a.test") ROUTE("other", "o.test") OF_A;
    static const char api[] = LISTENER("edge", "80") LISTENER("front", "80")
        HTTP_ROUTE("r", "edge", "a.test") HTTP_ROUTE("other", "edge", "o.test")
            ATTACHED("edge", "hosts: [a.test], ports: ['80']");
    static const struct {
        const char *stored, *sent;
        size_t deletions;
        int code;
    } rows[] = {
        {istio, PLAIN("edge", SERVER("81", "'*'")), 0, LEAVES},
        {istio, PLAIN("edge", SERVER("81", "'*'")) DENY("edge", "hosts: [a.test], ports: ['81']"),
         0, 0},
        {istio, PLAIN("edge", SERVER("81", "'*'")) OF_A, 1, 0},
        {istio, PLAIN("edge", SERVER("80", "'*'") ", " SERVER("81", "o.test")), 0, 0},
        {istio, PLAIN("front", SERVER("80", "'*'")), 0, LEAVES},
        {istio, ROUTE("r", "a.test, b.test"), 0, AVOIDS},
        {istio, ROUTE("r", "b.test"), 0, AVOIDS},
        {istio, ROUTE("r", "b.test") DENY("edge", "hosts: [b.test]"), 0, 0},
        {istio, ROUTE("r", "a.test, b.test") DENY("edge", "hosts: [a.test], notHosts: [b.test]"), 0,
         0},
        {istio, ROUTE("renamed", "a.test, b.test") ROUTE("r", "a.test"), 1, AVOIDS},
        {istio, ROUTE("other", "o.test, b.test"), 0, 0},
        {istio, ROUTE("new", "b.test"), 0, 0},
        {SHARED ROUTE("r", "a.test, o.test") OF_A, ROUTE("r", "a.test, o.test, b.test"), 0, 0},
        {SHARED ROUTE("r", "a.test") DENY("edge", "notHosts: [a.test]"),
         ROUTE("r", "a.test, b.test"), 0, 0},
        {SHARED ROUTE("r", "a.test") DENY("db", "hosts: ['*.test']"), ROUTE("r", "a.test, b.org"),
         0, 0},
        {BEFORE OF_A, PLAIN("edge", SERVER("81", "a.test")), 0, LEAVES},
        {SHARED ROUTE("r", "'*'") OF_A, PLAIN("edge", SERVER("81", "'*'")), 0, LEAVES},
        {SHARED ROUTE("r", "'*'") OF_A, ROUTE("r", "a.test, b.test"), 0, 0},
        {SHARED ROUTE("r", "'*.test'") OF_A, ROUTE("r", "'*.test', b.org"), 0, 0},
        {istio, ROUTE("r", "'*'"), 0, AVOIDS},
        {api, LISTENER("edge", "81"), 0, LEAVES},
        {api, LISTENER("edge", "81") ATTACHED("edge", "hosts: [a.test], ports: ['81']"), 0, 0},
        {api, LISTENER("front", "81"), 0, 0},
        {api, HTTP_ROUTE("r", "edge", "a.test, b.test"), 0, AVOIDS},
        {api, HTTP_ROUTE("r", "front", "a.test"), 0, LEAVES},
        {api, HTTP_ROUTE("r", "front", "a.test") ATTACHED("front", "hosts: [a.test]"), 0, 0},
        {api, HTTP_ROUTE("r", "front", "a.test") ATTACHED("edge", "hosts: [a.test]"), 1, 0},
        {api, HTTP_ROUTE("other", "front", "o.test, b.test"), 0, 0},
        {api, HTTP_ROUTE("new", "edge", "b.test"), 0, 0},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        const int code = refusal_for("", rows[i].stored, rows[i].sent, rows[i].deletions);

        if (code != rows[i].code)
            fail_msg("row %zu: %d", i, code);
    }
}

#define SECOND(gateway, port, hosts, backend)                                                      \
    "---\napiVersion: networking.istio.io/v1\nkind: Gateway\nmetadata: {name: b, namespace: shop}" \
    "\nspec: {selector: {app: " gateway                                                            \
    "}, servers: [" SERVER(port, "'*'") "]}\n" ROUTES("second", "shop", "b", hosts, backend, "")
#define OF_ADMIN DENY("edge", "hosts: [a.test], ports: ['80'], paths: [/admin]")
#define AT_FRONT(action)                                                                           \
    COPY("front", ", action: " action ", rules: [{to: [{operation: {hosts: [a.test]}}]}]")
#define DELEGATING(hosts)                                                                          \
    "---\napiVersion: networking.istio.io/v1\nkind: VirtualService\nmetadata: {name: a, "          \
    "namespace: shop}\nspec: {hosts: [" hosts "], gateways: [a], http: [{delegate: {name: d}}]}\n"
#define DELEGATE(rule)                                                                             \
    "---\napiVersion: networking.istio.io/v1\nkind: VirtualService\nmetadata: {name: d, "          \
    "namespace: shop}\nspec: {http: [{" rule "}]}\n"
#define TO_WEB "route: [{destination: {host: web}}]"

#define RULES_OF(name, hosts, rules)                                                               \
    "---\napiVersion: networking.istio.io/v1\nkind: VirtualService\nmetadata: {name: " name        \
    ", namespace: shop}\nspec: {hosts: [" hosts "], gateways: [a], http: [" rules "]}\n"
#define TO(more, backend) "{" more "route: [{destination: {host: " backend "}}]}"
#define BELOW(path)       "match: [{uri: {prefix: " path "}}], "
#define PUBLIC(rules)     RULES_OF("b", "b.test", rules)
#define MERGE(had, rules, code)                                                                    \
    {GATEWAY("shop", "", "edge", SERVER("80", "a.test, b.test")) DENY("edge", "hosts: [a.test]")   \
         RULES_OF("a", "a.test", TO("", "web")) PUBLIC(had),                                       \
     RULES_OF("a", "a.test, b.test", rules), RULES_OF("a", "a.test, b.test", rules) PUBLIC(had),   \
     code}

TEST(a_public_host_may_join_a_restricted_route_that_leads_it_no_further)
{
    enum { AVOIDS = FIND_HOST_AVOIDS_POLICY };
    static const struct {
        const char *stored, *beside, *instead;
        int code;
    } rows[] = {
        MERGE(TO("", "web"), TO("", "web"), 0),
        MERGE(TO("", "web"), TO(BELOW("/a") "timeout: 1s, ", "web"), 0),
        MERGE(TO("", "blog"),
              TO("match: [{authority: {exact: a.test}}], ", "web") "," TO("", "blog"), 0),
        MERGE(TO(BELOW("/a"), "api") "," TO("", "web"), TO(BELOW("/a"), "api") "," TO("", "web"),
              0),
        MERGE(TO("", "blog"), TO("", "web"), AVOIDS),
        MERGE(TO("", "web"), TO(BELOW("/a"), "api") "," TO("", "web"), AVOIDS),
        MERGE(TO(BELOW("/a"), "web"), TO("", "web"), AVOIDS),
        MERGE(TO(BELOW("/a"), "blog") "," TO("", "web"), TO("", "web"), AVOIDS),
        MERGE(TO("rewrite: {uri: /public/}, ", "web"), TO("", "web"), AVOIDS),
        MERGE("{directResponse: {status: 200}}", TO("", "web"), AVOIDS),
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        CHECK_INT(refusal_of(rows[i].stored, rows[i].beside), rows[i].code);
        CHECK_INT(refusal_for("", rows[i].stored, rows[i].instead, 1), rows[i].code);
    }
}

TEST_WITH_MODULES(a_new_route_for_a_host_keeps_the_policies_that_name_it)
{
    enum { LEAVES = FIND_SITE_LEAVES_POLICY, AVOIDS = FIND_HOST_AVOIDS_POLICY };
    static const char served[] = SHARED ROUTE("r", "a.test") OF_ADMIN;
    static const char api[] = LISTENER("edge", "80") LISTENER("front", "80")
        ATTACHED("edge", "hosts: [a.test], paths: [/admin]");
    static const struct {
        const char *stored, *sent;
        int code;
    } rows[] = {
        /* The former route was deleted earlier. */
        {OF_ADMIN, SECOND("edge", "80", "a.test", "web"), 0},
        {OF_ADMIN, SECOND("edge", "81", "a.test", "web"), LEAVES},
        {OF_ADMIN, SECOND("front", "80", "a.test", "web"), LEAVES},
        {OF_ADMIN, SECOND("later", "80", "a.test", "web"), LEAVES},
        {OF_ADMIN, SECOND("front", "80", "b.test", "web"), 0},
        {OF_ADMIN, SECOND("front", "80", "'*'", "web"), 0},
        {OF_ADMIN SECOND("front", "80", "b.test", "web"),
         SECOND("front", "80", "b.test, a.test", "web"), LEAVES},
        {OF_A, SECOND("front", "80", "a.test", "web"), 0}, /* it keeps the host off edge */
        {DENY("web", "hosts: [a.test], paths: [/admin]"), SECOND("front", "80", "a.test", "web"),
         0},
        {api, HTTP_ROUTE("r", "edge", "a.test"), 0},
        {api, HTTP_ROUTE("r", "front", "a.test"), LEAVES},
        /* It still exists. */
        {served, SECOND("front", "80", "a.test", "web"), LEAVES},
        {served, SECOND("front", "80", "'*.test'", "web"), LEAVES},
        {served, SECOND("edge", "81", "'*'", "web"), LEAVES},
        {served, SECOND("edge", "80", "'*'", "web"), 0},
        {served, SECOND("front", "80", "'*.org'", "web"), 0},
        {served, SECOND("front", "80", "a.test", "db"), 0},
        {served, SECOND("front", "80", "a.test", "web") AT_FRONT("DENY"), 0},
        {served, SECOND("front", "80", "a.test", "web") AT_FRONT("AUDIT"), 0},
        {served, SECOND("front", "80", "a.test", "web") AT_FRONT("ALLOW"), 0},
        {served, SECOND("front", "80", "a.test", "web") COPY("front", DENIES("/b")), LEAVES},
        /* The backend is that of a delegate. */
        {SHARED DELEGATING("a.test") DELEGATE(TO_WEB) OF_ADMIN, SECOND("front", "80", "'*'", "web"),
         LEAVES},
        {SHARED DELEGATING("a.test") DELEGATE(TO_WEB) DENY("web", "hosts: [a.test]"),
         DELEGATING("a.test, b.test"), AVOIDS},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        const int code = refusal_of(rows[i].stored, rows[i].sent);

        if (code != rows[i].code)
            fail_msg("row %zu: %d", i, code);
    }
}

TEST(a_new_policy_for_a_host_is_compared_with_its_other_routes)
{
    enum { LEAVES = FIND_SITE_LEAVES_POLICY };
    static const char twice[] = SHARED ROUTE("r", "a.test") SECOND("front", "80", "a.test", "web");
    static const struct {
        const char *stored, *sent;
        int code;
    } rows[] = {
        {twice, OF_ADMIN, LEAVES},
        {twice, OF_ADMIN AT_FRONT("DENY"), 0},
        {twice, OF_ADMIN AT_FRONT("AUDIT"), 0},
        {twice, OF_A, 0}, /* it keeps the host off edge */
        {twice, DENY("web", "hosts: [a.test], paths: [/admin]"), 0},
        {SHARED ROUTE("r", "a.test") SECOND("front", "80", "'*.test'", "web"), OF_ADMIN, LEAVES},
        {SHARED ROUTE("r", "a.test") SECOND("edge", "81", "'*'", "web"), OF_ADMIN, LEAVES},
        {SHARED ROUTE("r", "a.test") SECOND("edge", "80", "'*'", "web"), OF_ADMIN, 0},
        {SHARED ROUTE("r", "a.test") SECOND("front", "80", "a.test", "db"), OF_ADMIN, 0},
        {SHARED ROUTE("r", "a.test") SECOND("front", "80", "b.test", "web"), OF_ADMIN, 0},
        {SECOND("front", "80", "a.test", "web"), OF_ADMIN, 0}, /* its route is yet to come */
        /* A stored policy can be edited, but has not applied while it only logged. */
        {SHARED ROUTE("r", "a.test") SECOND("front", "80", "a.test", "web")
             DENY("edge", "hosts: [a.test], paths: [/old]"),
         OF_ADMIN, 0},
        {SHARED ROUTE("r", "a.test") SECOND("front", "80", "a.test", "web")
             RULE("edge", "AUDIT", "to: [{operation: {hosts: [a.test]}}]"),
         OF_ADMIN, LEAVES},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        const int code = refusal_of(rows[i].stored, rows[i].sent);

        if (code != rows[i].code)
            fail_msg("row %zu: %d", i, code);
    }
}

#define DENY_IN(ns, name, rule)                                                                    \
    "---\napiVersion: security.istio.io/v1\nkind: AuthorizationPolicy\nmetadata: {name: " name     \
    ", namespace: " ns "}\nspec: {action: DENY, rules: [{" rule "}]}\n"
#define RESTRICTED(ns, more)                                                                       \
    GATEWAY(ns, "weft/site: a.test", "later", SERVER("80", "a.test"))                              \
    ROUTES("a", ns, "a", "a.test", "web.shop.svc.cluster.local", more)                             \
    DENY_IN(ns, "a-allow", "to: [{operation: {hosts: [a.test]}}]")
#define STRICT POLICY("PeerAuthentication", "web", ", mtls: {mode: STRICT}")
#define TOKENS                                                                                     \
    POLICY("RequestAuthentication", "web", ", jwtRules: [{issuer: i, jwksUri: 'https://i.test/k'}]")
#define BY_CLAIM "when: [{key: 'request.auth.claims[r]', values: [g]}]"

TEST(an_administrators_documents_hold_up_an_editor_and_those_of_other_teams_do_not)
{
    static const struct {
        const char *stored, *deleted;
        bool passes;
    } rows[] = {
        {STRICT RESTRICTED("default", ""), STRICT, false},
        {STRICT RESTRICTED("infra", ""), STRICT, false},
        {STRICT RESTRICTED("bank", "exportTo: [.], "), STRICT, true},
        {TOKENS DENY_IN("istio-system", "d", BY_CLAIM), TOKENS, false},
        {TOKENS DENY_IN("bank", "d", BY_CLAIM), TOKENS, true},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        if ((refusal_for("shop", rows[i].stored, rows[i].deleted, 1) == 0) != rows[i].passes)
            fail_msg("row %zu", i);
    }
}

#define FOR_ALL(ns)              GATEWAY(ns, "", "edge", SERVER("80", "'*'"))
#define OF_DEPOT(gateway, hosts) ROUTES("r", "depot", gateway, hosts, "web", "")
#define OFFICE(ns, host)                                                                           \
    DENY_IN(ns, "office", "to: [{operation: {hosts: [" host "], ports: ['80'], paths: [/a]}}]")

TEST(an_editor_keeps_the_policies_of_the_owner_of_its_gateway)
{
    enum { LEAVES = FIND_SITE_LEAVES_POLICY, AVOIDS = FIND_HOST_AVOIDS_POLICY };
    static const struct {
        const char *stored, *sent;
        int code;
    } rows[] = {
        {FOR_ALL("shop") OF_DEPOT("shop/a", "b.test") OFFICE("shop", "b.test"),
         OF_DEPOT("shop/a", "b.test, c.test"), AVOIDS},
        {FOR_ALL("shop") OF_DEPOT("shop/a", "b.test") OFFICE("shop", "d.test"),
         OF_DEPOT("shop/a", "b.test, c.test"), 0},
        /* Another team's gateway has the label, but no grant for it. */
        {FOR_ALL("infra") OF_DEPOT("infra/a", "b.test") OFFICE("shop", "b.test"),
         OF_DEPOT("infra/a", "b.test, c.test"), 0},
        {GATEWAY("shop", "", "edge", SERVER("81", "'*'")) OFFICE("shop", "b.test"),
         OF_DEPOT("shop/a", "b.test"), LEAVES},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        const int code = refusal_for("depot", rows[i].stored, rows[i].sent, 0);

        if (code != rows[i].code)
            fail_msg("row %zu: %d", i, code);
    }
}

TEST(only_a_rollback_of_everything_takes_a_site_from_under_a_policy)
{
    static const char stored[] = BEFORE DENY("edge", "hosts: [a.test], ports: ['80']");
    int some, all;

    restores = RESTORES_SOME;
    some = refusal_of(stored, NEW_PORT);
    restores = RESTORES_ALL;
    all = refusal_of(stored, NEW_PORT);
    restores = RESTORES_NOTHING;
    CHECK_INT(some, FIND_SITE_LEAVES_POLICY);
    CHECK_INT(all, 0);
}
