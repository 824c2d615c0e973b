/* What the editor of depot may do on a gateway that it shares with shop. */
#include "cmd/server/auth/confine.h"

#include "test/unit/fixtures/team_world.h"

#define API(kind, meta, spec) DOCUMENT("gateway.networking.k8s.io/v1", kind, meta, spec)
#define LISTENERS(list)                                                                            \
    API("Gateway", IN("infra", "edge"), "{gatewayClassName: a, listeners: [" list "]}")
#define FOR_ALL "allowedRoutes: {namespaces: {from: All}}"
#define OPEN                                                                                       \
    "{name: http, port: 80, protocol: HTTP, " FOR_ALL "}, "                                        \
    "{name: tls, port: 443, protocol: TLS, tls: {mode: Passthrough}, " FOR_ALL "}"
#define OWN(selector)                                                                              \
    "{name: own, port: 80, protocol: HTTP, hostname: '*.depot.test', "                             \
    "allowedRoutes: {namespaces: {from: Selector, selector: {" selector "}}}}"
#define ROUTE(kind, ns, host, rule)                                                                \
    API(kind, IN(ns, "a"),                                                                         \
        "{parentRefs: [{name: edge, namespace: infra}], hostnames: ['" host "'], "                 \
        "rules: [{" rule "backendRefs: [{name: web, port: 8080}]}]}")
#define SERVERS(name, hosts)                                                                       \
    NETWORKING("Gateway", IN("infra", name),                                                       \
               "{selector: {app: edge}, servers: [{port: {number: 80, name: a, protocol: HTTP}, "  \
               "hosts: [" hosts "]}]}")
#define RULES(ns, name, gateway, host, rule)                                                       \
    NETWORKING("VirtualService", IN(ns, name),                                                     \
               "{hosts: ['" host "'], gateways: [" gateway "], "                                   \
               "http: [{" rule "route: [{destination: {host: web}}]}]}")
#define BOTH       SERVERS("shared", "shop/www.test, depot/www.test")
#define NAME_LABEL "kubernetes.io/metadata.name"
#define AT_DEPOT   "matches: [{path: {value: /depot}}], "

#define BEYOND "is beyond what your namespace was given"
#define TAKES  "would take requests"

/* One match, as an HTTPRoute and as a VirtualService write it. */
struct match {
    const char *route, *rule;
};

/* clang-format off */
#define PREFIX_WITH(path, route, rule) {"path: {value: " path "}, " route, "uri: {prefix: " path "/}, " rule}
#define PREFIX(path) PREFIX_WITH(path, "", "")
#define EXACT(path)  {"path: {type: Exact, value: " path "}", "uri: {exact: " path "}"}
#define REGEX(path)  {"path: {type: RegularExpression, value: '" path "'}", "uri: {regex: '" path "'}"}
#define ALL          {"path: {value: /}", "uri: {prefix: /}"}
#define HEADER(v)    {"headers: [{name: X-Team, value: " v "}]", "headers: {x-team: {exact: " v "}}"}
#define PREFIX_AND_HEADER(path) PREFIX_WITH(path, "headers: [{name: x-team, value: depot}]", "headers: {x-team: {exact: depot}}")
#define GET(path)    PREFIX_WITH(path, "method: GET", "method: {exact: GET}")

static const struct {
    struct match shop, given, wanted;
    const char *refusal; /* NULL: it is accepted */
} matches[] = {
    {ALL, PREFIX("/depot"), PREFIX("/depot"), NULL},
    {ALL, PREFIX("/depot"), PREFIX("/depot/v2"), NULL},
    {ALL, PREFIX("/depot"), EXACT("/depot/a"), NULL},
    {ALL, PREFIX("/depot"), GET("/depot"), NULL},
    {ALL, PREFIX("/depot"), PREFIX_AND_HEADER("/depot"), NULL},
    {ALL, PREFIX("/depot"), REGEX("/depot/(a|b)[0-9]+"), NULL},
    {ALL, PREFIX("/depot"), PREFIX("/login"), BEYOND},
    {ALL, PREFIX("/depot"), PREFIX("/depots"), BEYOND},
    {ALL, PREFIX("/depot"), EXACT("/login"), BEYOND},
    {ALL, PREFIX("/depot"), ALL, BEYOND},
    {ALL, PREFIX("/depot"), HEADER("depot"), BEYOND},
    {ALL, PREFIX("/depot"), REGEX(".*"), BEYOND},
    {ALL, PREFIX("/depot"), REGEX("/depot/a|/login"), BEYOND},
    {ALL, PREFIX("/depot"), REGEX("/depot/[(]|/login"), BEYOND},
    {ALL, PREFIX("/depot"), REGEX("/depot/?.*"), BEYOND},
    {ALL, EXACT("/depot"), PREFIX("/depot"), BEYOND},
    {ALL, GET("/depot"), PREFIX("/depot"), BEYOND},
    {ALL, REGEX("/d[0-9]+"), REGEX("/d[0-9]+"), NULL},
    {ALL, REGEX("/d[0-9]+"), REGEX("/d.+"), BEYOND},
    {ALL, REGEX("/depot/.*"), EXACT("/depot/a"), NULL},
    {ALL, HEADER("depot"), PREFIX_AND_HEADER("/a"), NULL},
    {ALL, HEADER("depot"), HEADER("shop"), BEYOND},
    {ALL, HEADER("depot"), PREFIX("/a"), BEYOND},
    /* depot has the site, and shop a part of it. */
    {PREFIX("/shop"), ALL, ALL, NULL},
    {PREFIX("/shop"), ALL, PREFIX("/new"), NULL},
    {PREFIX("/shop"), ALL, PREFIX("/shop/pay"), TAKES},
    {PREFIX("/shop"), ALL, EXACT("/shop/pay"), TAKES},
    {HEADER("shop"), ALL, PREFIX("/new"), TAKES},
    {HEADER("shop"), ALL, PREFIX_AND_HEADER("/new"), NULL},
};

static const struct {
    const char *stored, *document, *refusal;
} documents[] = {
    {LISTENERS(OPEN), ROUTE("HTTPRoute", "depot", "depot.test", ""), NULL},
    {LISTENERS(OPEN), ROUTE("HTTPRoute", "depot", "*.test", ""), "is a wildcard"},
    {LISTENERS(OPEN), ROUTE("GRPCRoute", "depot", "*.test", ""), "is a wildcard"},
    {LISTENERS(OPEN), ROUTE("TLSRoute", "depot", "*.test", ""), "is a wildcard"},
    {BOTH, ROUTE("HTTPRoute", "depot", "*.example", ""), "is a wildcard"}, /* before its Gateway */
    {LISTENERS(OPEN) ROUTE("HTTPRoute", "depot", "*.depot.test", ""), ROUTE("HTTPRoute", "depot", "*.eu.depot.test", AT_DEPOT), NULL},
    {LISTENERS(OPEN) ROUTE("HTTPRoute", "depot", "*.depot.test", ""), ROUTE("HTTPRoute", "depot", "*.test", ""), "is a wildcard"},
    {LISTENERS(OPEN) ROUTE("HTTPRoute", "depot", "*.depot.test", ""), ROUTE("TLSRoute", "depot", "*.depot.test", ""), "is a wildcard"},
    {LISTENERS(OPEN) ROUTE("HTTPRoute", "depot", "*.test", AT_DEPOT), ROUTE("HTTPRoute", "depot", "*.test", ""), BEYOND},
    {LISTENERS(OPEN ", " OWN("matchLabels: {" NAME_LABEL ": depot}")), ROUTE("HTTPRoute", "depot", "*.depot.test", ""), NULL},
    {LISTENERS(OPEN ", " OWN("matchLabels: {" NAME_LABEL ": depot}")), ROUTE("HTTPRoute", "depot", "*.test", ""), "is a wildcard"},
    {LISTENERS(OWN("matchExpressions: [{key: " NAME_LABEL ", operator: In, values: [depot]}]")), ROUTE("HTTPRoute", "depot", "*.depot.test", ""), NULL},
    {LISTENERS(OWN("matchExpressions: [{key: " NAME_LABEL ", operator: In, values: [depot, shop]}]")), ROUTE("HTTPRoute", "depot", "*.depot.test", ""), "is a wildcard"},

    /* A host that the team has alone, and one that a wildcard of shop covers. */
    {LISTENERS(OPEN) ROUTE("HTTPRoute", "depot", "www.test", AT_DEPOT), ROUTE("HTTPRoute", "depot", "www.test", ""), NULL},
    {LISTENERS(OPEN) ROUTE("HTTPRoute", "shop", "*.test", "") ROUTE("HTTPRoute", "depot", "www.test", AT_DEPOT), ROUTE("HTTPRoute", "depot", "www.test", ""), BEYOND},
    {LISTENERS(OPEN) ROUTE("HTTPRoute", "shop", "*.test", "") ROUTE("HTTPRoute", "depot", "*.test", AT_DEPOT), ROUTE("HTTPRoute", "depot", "www.test", AT_DEPOT), "in use by another"},

    /* Another kind of route. */
    {LISTENERS(OPEN) ROUTE("HTTPRoute", "shop", "www.test", "") ROUTE("HTTPRoute", "depot", "www.test", AT_DEPOT), ROUTE("GRPCRoute", "depot", "www.test", "matches: [{method: {service: depot}}], "), NULL},
    {LISTENERS(OPEN) ROUTE("HTTPRoute", "shop", "www.test", "") ROUTE("HTTPRoute", "depot", "www.test", AT_DEPOT), ROUTE("GRPCRoute", "depot", "www.test", "matches: [{method: {service: login}}], "), BEYOND},
    {LISTENERS(OPEN) ROUTE("HTTPRoute", "shop", "www.test", "") ROUTE("HTTPRoute", "depot", "www.test", AT_DEPOT), ROUTE("GRPCRoute", "depot", "www.test", "matches: [{method: {method: Pay}}], "), BEYOND},
    {LISTENERS(OPEN) ROUTE("HTTPRoute", "shop", "www.test", "") ROUTE("HTTPRoute", "depot", "www.test", AT_DEPOT), ROUTE("TLSRoute", "depot", "www.test", ""), "in use by another"},
    {LISTENERS(OPEN) SERVERS("site", "www.test") RULES("shop", "a", "infra/site", "www.test", "") ROUTE("HTTPRoute", "depot", "www.test", AT_DEPOT), ROUTE("HTTPRoute", "depot", "www.test", ""), BEYOND},
    {LISTENERS(OPEN) SERVERS("site", "www.test") RULES("shop", "a", "infra/site", "www.test", "") ROUTE("HTTPRoute", "depot", "www.test", AT_DEPOT), ROUTE("HTTPRoute", "depot", "www.test", "matches: [{path: {value: /depot/a}}], "), NULL},

    {BOTH, RULES("depot", "a", "infra/shared", "www.test", ""), NULL},
    {BOTH RULES("shop", "a", "infra/shared", "www.test", ""), RULES("depot", "a", "infra/shared", "www.test", ""), BEYOND},
    {BOTH RULES("shop", "a", "infra/shared", "www.test", "") RULES("depot", "a", "infra/shared", "www.test", "match: [{uri: {prefix: /depot}}], "),
     RULES("depot", "a", "infra/shared", "www.test", "match: [{uri: {prefix: /depot}, ignoreUriCase: true}], "), BEYOND},
    {SERVERS("shared", "'shop/*.test', 'depot/*.test'") RULES("shop", "a", "infra/shared", "*.test", ""), RULES("depot", "a", "infra/shared", "www.test", ""), BEYOND},
    {SERVERS("shared", "'shop/*.test', depot/www.test") RULES("shop", "a", "infra/shared", "*.test", "") RULES("shop", "b", "infra/shared", "www.test", ""), RULES("depot", "a", "infra/shared", "www.test", ""), NULL},
    {SERVERS("shared", "depot/www.test") SERVERS("site", "www.test") RULES("infra", "a", "site", "www.test", ""), RULES("depot", "a", "infra/shared", "www.test", ""), BEYOND},
};
/* clang-format on */

struct teams {
    struct server_world m;
    struct sender editor;
};

static void open_teams(struct teams *t)
{
    server_open(&t->m);
    (void)team_host(&t->m, "edge", "infra/edge",
                    team_service(&t->m, "infra", "edge", 0,
                                 "\"gateway.networking.k8s.io/gateway-name\":\"edge\""));
    t->editor = server_operator(&t->m, "depot", "edit", "depot");
}

static void check_edit(struct teams *t, const char *stored, const char *document,
                       const char *refusal)
{
    struct response r;

    team_call(&t->m, SENDER_ROOT, "POST", "/v1/revisions/0/rollback", NULL, 200);
    server_apply(&t->m, stored);
    team_call(&t->m, SENDER_ROOT, "POST", "/v1/apply?dryRun", document, 200);
    r = server_call(&t->m, t->editor, "POST", "/v1/apply", document);
    if (r.status != (refusal ? 403 : 200) || (refusal && !text_has(r.text, refusal)))
        fail_msg("%s%s%.*s", stored, document, STR_ARG(r.text));
}

#define TEAM_GATEWAY(more)                                                                         \
    API("Gateway", IN("infra", "edge"),                                                            \
        "{gatewayClassName: c, listeners: [{name: all, port: 80, protocol: HTTP, allowedRoutes: "  \
        "{namespaces: {from: All}}}" more "]}")
#define OWN_LISTENER                                                                               \
    ", {name: own, port: 80, protocol: HTTP, hostname: '*.test', allowedRoutes: {namespaces: "     \
    "{from: Selector, selector: {matchLabels: {kubernetes.io/metadata.name: depot}}}}}"
#define WILD_ROUTE(path, port)                                                                     \
    API("HTTPRoute", IN("depot", "wild"),                                                          \
        "{parentRefs: [{name: edge, namespace: infra}], hostnames: ['*.test'], rules: [{matches: " \
        "[{path: {value: " path "}}], backendRefs: [{name: web, port: " port "}]}]}")

static bool names_wildcard(struct teams *t)
{
    return text_has(server_get(&t->m, SENDER_ROOT, "/v1/status").text, "gives a team all of");
}

TEST(a_whole_wildcard_of_an_editor_is_a_problem_until_the_team_has_a_listener)
{
    struct teams t;

    open_teams(&t);
    server_apply(&t.m, TEAM_GATEWAY("") WILD_ROUTE("/", "80"));
    CHECK(!names_wildcard(&t));
    team_apply(&t.m, t.editor, WILD_ROUTE("/", "81"), 200);
    CHECK(names_wildcard(&t));
    server_apply(&t.m, TEAM_GATEWAY(OWN_LISTENER));
    CHECK(!names_wildcard(&t));
    server_apply(&t.m, TEAM_GATEWAY(""));
    team_apply(&t.m, t.editor, WILD_ROUTE("/depot", "81"), 200);
    CHECK(!names_wildcard(&t));
    server_close(&t.m);
}

static const char *document_with(struct arena *a, bool is_route, const char *ns, const char *name,
                                 struct match m)
{
    if (is_route)
        return arena_printf(a,
                            API("HTTPRoute", IN("%s", "%s"),
                                "{parentRefs: [{name: edge, namespace: infra}], hostnames: "
                                "[www.test], rules: [{matches: [{%s}], backendRefs: [{name: web, "
                                "port: 8080}]}]}"),
                            name, ns, m.route)
            .p;
    return arena_printf(a, RULES("%s", "%s", "infra/shared", "www.test", "match: [{%s}], "), name,
                        ns, m.rule)
        .p;
}

/* Each match is tried in both APIs, as an edit of the given document and in a new one. */
TEST(a_team_keeps_to_the_requests_that_it_was_given)
{
    struct teams t;
    struct arena *a = &t.m.w.arena;

    open_teams(&t);
    for (size_t i = 0; i < 4 * COUNT(matches); i++) {
        const bool is_route = i % 2, is_new = i / 2 % 2;
        const size_t row = i / 4;
        const struct str stored =
            arena_printf(a, "%s%s%s", is_route ? LISTENERS(OPEN) : BOTH,
                         document_with(a, is_route, "shop", "a", matches[row].shop),
                         document_with(a, is_route, "depot", "a", matches[row].given));
        /* A new VirtualService is the youngest, so it comes after the rules of shop. */
        const bool is_behind =
            is_new && !is_route && str_eq(str_from(matches[row].refusal), STR(TAKES));

        check_edit(&t, stored.p,
                   document_with(a, is_route, "depot", is_new ? "b" : "a", matches[row].wanted),
                   is_behind ? NULL : matches[row].refusal);
    }
    server_close(&t.m);
}

static void check_beyond(struct teams *t, const char *document)
{
    const struct response r = server_call(&t->m, t->editor, "POST", "/v1/apply", document);

    if (r.status != 403)
        fail_msg("%s%.*s", document, STR_ARG(r.text));
}

static bool fail_commit(struct change *x)
{
    x->result->revision--;
    return true;
}

TEST(a_team_keeps_to_its_part_when_the_other_route_is_gone)
{
    static const struct match all = ALL, part = PREFIX("/depot"), less = PREFIX("/depot/a");
    struct teams t;
    struct arena *a = &t.m.w.arena;

    open_teams(&t);
    for (size_t i = 0; i < 4; i++) {
        const bool is_route = i % 2, is_deleted = i / 2;
        const char *kind = is_route ? "httproutes" : "virtualservices",
                   *shop = arena_printf(a, "/v1/namespaces/shop/%s/a", kind).p,
                   *depot = arena_printf(a, "/v1/namespaces/depot/%s/a", kind).p,
                   *whole = document_with(a, is_route, "depot", "a", all);

        team_call(&t.m, SENDER_ROOT, "POST", "/v1/revisions/0/rollback", NULL, 200);
        server_apply(&t.m, is_route ? LISTENERS(OPEN) : BOTH);
        server_apply(&t.m, document_with(a, is_route, "shop", "a", all));
        server_apply(&t.m, document_with(a, is_route, "depot", "a", part));
        if (is_deleted)
            team_call(&t.m, SENDER_ROOT, "DELETE", shop, NULL, 200);
        else
            server_apply(&t.m, is_route ? ROUTE("HTTPRoute", "shop", "shop.test", "")
                                        : RULES("shop", "a", "mesh", "web", ""));
        check_beyond(&t, whole);
        team_apply(&t.m, t.editor, document_with(a, is_route, "depot", "a", less), 200);
        server_change(&t.m)->deleting = true;
        t.m.change.examine = fail_commit;
        CHECK_INT(server_commit(&t.m, whole), CHANGE_FAILED);
        check_beyond(&t, whole);
        team_call(&t.m, t.editor, "DELETE", depot, NULL, 200);
        check_beyond(&t, whole);
        /* Once it was given the whole host, that is like any other of its own. */
        server_apply(&t.m, whole);
        team_call(&t.m, t.editor, "DELETE", depot, NULL, 200);
        team_apply(&t.m, t.editor, document_with(a, is_route, "depot", "a", part), 200);
        team_apply(&t.m, t.editor, whole, 200);
    }
    server_close(&t.m);
}

TEST(a_team_gains_no_wildcard_and_no_host_of_another)
{
    struct teams t;

    open_teams(&t);
    for (size_t i = 0; i < COUNT(documents); i++)
        check_edit(&t, documents[i].stored, documents[i].document, documents[i].refusal);
    server_close(&t.m);
}

TEST(a_rollback_does_not_return_what_an_administrator_has_taken_away)
{
    struct teams t;

    open_teams(&t);
    server_apply(&t.m, LISTENERS(OPEN) ROUTE("HTTPRoute", "shop", "www.test", "")
                           ROUTE("HTTPRoute", "depot", "www.test", ""));
    server_apply(&t.m, ROUTE("HTTPRoute", "depot", "www.test", AT_DEPOT));
    CHECK(text_has(team_call(&t.m, t.editor, "POST", "/v1/revisions/1/rollback", NULL, 403).text,
                   BEYOND));
    server_close(&t.m);
}

TEST(a_host_that_a_gateway_takes_back_does_not_stay_by_a_wildcard)
{
    struct teams t;
    struct response r;

    open_teams(&t);
    server_apply(&t.m, SERVERS("shared", "'*', depot/www.test")
                           RULES("depot", "a", "infra/shared", "www.test", ""));
    r = server_call(&t.m, SENDER_ROOT, "POST", "/v1/apply", SERVERS("shared", "'*'"));
    CHECK(r.status >= 400 && text_has(r.text, "depot/a would keep serving www.test"));
    team_call(&t.m, SENDER_ROOT, "POST", "/v1/apply?dryRun",
              SERVERS("shared", "'*', shop/www.test"), 200);
    team_call(&t.m, SENDER_ROOT, "POST", "/v1/apply?dryRun", SERVERS("shared", "'*', www.test"),
              200);
    team_call(&t.m, SENDER_ROOT, "POST", "/v1/apply?dryRun", SERVERS("shared", "other.test"), 200);
    server_apply(&t.m,
                 SERVERS("shared", "'*'") RULES("depot", "a", "infra/shared", "www.test", ""));
    server_close(&t.m);
}

#define LABELLED(value)                                                                            \
    "---\napiVersion: v1\nkind: Namespace\nmetadata: {name: depot, labels: {shared: " value "}}\n"

TEST(a_gateway_does_not_begin_to_select_by_a_label_that_an_editor_wrote)
{
    static const char *const gateways[] = {
        LISTENERS(OWN("matchLabels: {shared: a}")),
        LISTENERS(OWN("matchLabels: {shared: b}")), /* a later change could select its value */
        LISTENERS(OWN("matchExpressions: [{key: shared, operator: Exists}]")),
    };
    struct teams t;

    open_teams(&t);
    team_apply(&t.m, t.editor, LABELLED("a"), 200);
    /* The team's own Gateway does not make the label an administrator's. */
    server_apply(&t.m,
                 API("Gateway", IN("depot", "own"),
                     "{gatewayClassName: a, listeners: [" OWN("matchLabels: {shared: a}") "]}")
                     LABELLED("a"));
    for (size_t i = 0; i < COUNT(gateways); i++) {
        const struct response r = server_call(&t.m, SENDER_ROOT, "POST", "/v1/apply", gateways[i]);

        CHECK(r.status >= 400 && text_has(r.text, "an editor of depot may have written"));
    }
    server_apply(&t.m, LISTENERS(OWN("matchLabels: {other: a, " NAME_LABEL ": depot}")));
    server_apply(&t.m, LISTENERS(OWN("matchLabels: {shared: a}")) LABELLED("a"));
    server_apply(&t.m, gateways[2]);
    server_apply(&t.m, LISTENERS(OPEN));
    team_call(&t.m, SENDER_ROOT, "POST", "/v1/revisions/4/rollback?openAccess", NULL, 200);
    server_close(&t.m);
}

TEST(a_gateway_does_not_begin_to_admit_by_a_label_that_an_editor_may_have_removed)
{
    static const char *const gateways[] = {
        LISTENERS(OWN("matchExpressions: [{key: shared, operator: DoesNotExist}]")),
        LISTENERS(OWN("matchExpressions: [{key: shared, operator: NotIn, values: [a]}]")),
    };
    struct teams t;

    open_teams(&t);
    server_apply(&t.m, LISTENERS(OWN("matchLabels: {shared: a}")));
    for (size_t i = 0; i < COUNT(gateways); i++) {
        const struct response r = server_call(&t.m, SENDER_ROOT, "POST", "/v1/apply", gateways[i]);

        CHECK(r.status >= 400 && text_has(r.text, "an editor of depot may have removed"));
    }
    server_apply(&t.m, arena_printf(&t.m.w.arena, "%s%s", gateways[0], LABELLED("a")).p);
    server_apply(&t.m, gateways[1]);
    server_close(&t.m);
}
