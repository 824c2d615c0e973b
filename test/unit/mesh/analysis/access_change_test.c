/* Which changes of a document can give access, in each direction. */
#include "mesh/analysis/access_change.h"

#include "mesh/document/decode.h"
#include "mesh/document/encode.h"
#include "mesh/format/json.h"
#include "test/test.h"

enum opens { NEITHER = 0, FORTH = 1, BACK = 2, BOTH = 3 };

#define FROM(callers) "rules: [{from: [{source: {namespaces: [" callers "]}}]}]"
#define WEB           "selector: {matchLabels: {app: web}}, "
#define TO(host)      "route: [{destination: {host: " host "}}]"
#define SPLIT(a, b)                                                                                \
    "route: [{destination: {host: web, subset: v1}, weight: " #a "}, "                             \
    "{destination: {host: web, subset: v2}, weight: " #b "}]"
#define AT(path)      "match: [{uri: {prefix: " path "}}], "
#define FORBIDDEN     "{" AT("/admin") "directResponse: {status: 403}}"
#define MESH(rules)   "hosts: [web], http: [" rules "]"
#define SITE(rules)   "hosts: [a.test], gateways: [edge], http: [" rules "]"
#define ROUTE(rules)  "parentRefs: [{name: edge}], rules: [" rules "]"
#define BACKEND(name) "backendRefs: [{name: " name ", port: 80}]"
#define SERVER(hosts, tls)                                                                         \
    "{port: {number: 443, name: https, protocol: HTTPS}, hosts: [" hosts "], "                     \
    "tls: {credentialName: c, mode: " tls "}}"
#define SERVERS(list)   "selector: {app: edge}, servers: [" list "]"
#define HASH(end)       "$2y$05$abcdefghijklmnopqrstuuabcdefghijklmnopqrstuvwxyzabc" end "e"
#define USER(name, end) "{name: " name ", passwordHash: '" HASH(end) "'}"
#define ENTRY           "ports: [{number: 443, name: tls, protocol: TLS}], resolution: DNS, "
#define LIMIT(requests) "limits: [{name: a, requests: " #requests ", interval: 1s}]"
#define PROVIDER(groups)                                                                           \
    "issuer: 'https://id.test', audience: weft, operators: [{role: view, when: [{claim: "          \
    "[groups], values: [" groups "]}]}]"
#define GRANT(more)                                                                                \
    "from: [{group: gateway.networking.k8s.io, kind: HTTPRoute, namespace: a}" more "], "          \
    "to: [{group: '', kind: Service}]"

/* A version is the inside of a spec, then perhaps | and more of its metadata. NULL: absent. */
static const struct {
    const char *kind, *a, *b;
    enum opens opens;
} rows[] = {
    {"ap", WEB FROM("a"), WEB FROM("a, b"), FORTH},
    {"ap", WEB FROM("a"), WEB FROM("b"), BOTH},
    {"ap", WEB FROM("a"), WEB, BACK},
    {"ap", WEB FROM("a"), FROM("a"), BOTH},
    {"ap", NULL, WEB FROM("a"), BOTH}, /* it may be the first, or one more */
    {"ap", NULL, WEB, BACK},
    {"ap", "action: DENY, " FROM("a"), "action: DENY, " FROM("a, b"), BACK},
    {"ap", NULL, "action: DENY, " FROM("a"), BACK},
    {"ap", "action: DENY, " FROM("a"), FROM("a"), BOTH},
    {"ap", NULL, "action: CUSTOM, provider: {credentialName: staff}, rules: [{}]", BACK},
    {"ap", NULL, "action: AUDIT, " FROM("a"), NEITHER},
    {"ap", NULL, FROM("a") "|annotations: {istio.io/dry-run: 'true'}", NEITHER},
    {"ap", "action: DENY, " FROM("a"),
     "action: DENY, " FROM("a") "|annotations: {istio.io/dry-run: 'true'}", FORTH},
    {"ap", FROM("a"), FROM("a") "|labels: {team: x}, annotations: {weft/owner: git}", NEITHER},
    {"ap", FROM("a"), FROM("a") "|annotations: {weft/locked: 'true'}", BOTH},

    {"pa", NULL, "mtls: {mode: STRICT}", BACK},
    {"pa", NULL, "mtls: {mode: PERMISSIVE}", FORTH},
    {"pa", "mtls: {mode: STRICT}", "mtls: {mode: PERMISSIVE}", FORTH},
    {"pa", WEB "mtls: {mode: STRICT}",
     WEB "mtls: {mode: STRICT}, portLevelMtls: {80: {mode: DISABLE}}", FORTH},
    {"pa", WEB "mtls: {mode: STRICT}", "mtls: {mode: STRICT}", BOTH},
    {"ra", NULL, "jwtRules: [{issuer: a, jwksUri: 'https://a.test'}]", BOTH},
    {"ra", "jwtRules: [{issuer: a, jwksUri: 'https://a.test'}]",
     "jwtRules: [{issuer: a, jwksUri: 'https://b.test'}]", BOTH},

    {"cred", "users: [" USER("a", "1") "]", "users: [" USER("a", "1") ", " USER("b", "1") "]",
     FORTH},
    {"cred", "users: [" USER("a", "1") "]", "users: [" USER("a", "2") "]", BOTH},
    {"cred", NULL, "users: [" USER("a", "1") "]", FORTH},
    {"cred", "registry: {username: a, password: b}", "registry: {username: a, password: c}",
     NEITHER},
    {"identityprovider", NULL, PROVIDER("a"), FORTH},
    {"identityprovider", PROVIDER("a, b"), PROVIDER("a"), BOTH},

    {"vs", NULL, MESH("{" SPLIT(90, 10) "}"), NEITHER},
    {"vs", MESH("{" TO("web") "}"), MESH("{timeout: 1s, retries: {attempts: 2}, " TO("next") "}"),
     NEITHER},
    {"vs", MESH("{" TO("web") "}"), MESH("{" AT("/new") TO("next") "}, {" TO("web") "}"), NEITHER},
    {"vs", MESH("{" TO("web") "}"), MESH(FORBIDDEN ", {" TO("web") "}"), BACK},
    {"vs", NULL, MESH("{" AT("/public") TO("web") "}"), BACK},
    {"vs", NULL, MESH("{fault: {abort: {httpStatus: 503, percentage: {value: 5}}}, " TO("web") "}"),
     NEITHER},
    {"vs", NULL,
     MESH("{fault: {abort: {httpStatus: 403, percentage: {value: 100}}}, " TO("web") "}"), BACK},
    {"vs", "exportTo: [.], " MESH("{" TO("web") "}"), "exportTo: [., a], " MESH("{" TO("web") "}"),
     FORTH},
    {"vs", NULL, MESH("{directResponse: {status: 200}}"), NEITHER},
    {"vs", NULL, SITE("{redirect: {uri: /login}}"), BACK},
    {"vs", SITE("{" TO("web") "}"),
     SITE("{match: [{uri: {exact: /old}}], redirect: {uri: /new}}, {" TO("web") "}"), NEITHER},
    {"vs", SITE("{" TO("web") "}"),
     SITE("{" AT("/admin") "redirect: {uri: /login}}, {" TO("web") "}"), BACK},
    {"vs", SITE("{" TO("web") "}"),
     SITE("{match: [{uri: {exact: /a}, withoutHeaders: {cookie: {}}}], redirect: {uri: /login}}, "
          "{" TO("web") "}"),
     BACK},
    {"vs", SITE("{" TO("web") "}"),
     SITE("{" AT("/old") "redirect: {prefixRewrite: /new}}, {" TO("web") "}"), NEITHER},
    {"httproute", ROUTE("{" BACKEND("web") "}"),
     ROUTE("{matches: [{path: {type: PathPrefix, value: /old}}], filters: [{type: RequestRedirect, "
           "requestRedirect: {path: {type: ReplacePrefixMatch, replacePrefixMatch: /new}}}]}, "
           "{" BACKEND("web") "}"),
     NEITHER},
    {"httproute", ROUTE("{" BACKEND("web") "}"),
     ROUTE("{matches: [{path: {type: Exact, value: /old}}], filters: [{type: RequestRedirect, "
           "requestRedirect: {hostname: b.test}}]}, {" BACKEND("web") "}"),
     NEITHER},
    {"vs", NULL, SITE("{" TO("web") "}"), FORTH},
    {"vs", MESH("{" TO("web") "}"), "gateways: [mesh, edge], " MESH("{" TO("web") "}"), FORTH},
    {"vs", SITE(FORBIDDEN ", {" TO("web") "}"),
     SITE(FORBIDDEN ", {timeout: 1s, " SPLIT(90, 10) "}"), NEITHER},
    {"vs", SITE("{" TO("web") "}"), SITE("{" AT("/new") SPLIT(0, 100) "}, {" TO("web") "}"),
     NEITHER},
    {"vs", SITE("{" TO("web") "}"), SITE("{" AT("/db") TO("db") "}, {" TO("web") "}"), FORTH},
    {"vs", SITE("{" TO("web") "}") "|annotations: {weft/site-ports: 'web:80'}",
     SITE("{" TO("next") "}") "|annotations: {weft/site-ports: 'next:81'}", NEITHER},
    {"vs", SITE(FORBIDDEN ", {" AT("/a") TO("web") "}"),
     SITE(FORBIDDEN ", {" AT("/a") TO("next") "}"), NEITHER},
    {"vs", SITE("{rewrite: {uri: /public}, " TO("web") "}"), SITE("{" TO("next") "}"), BOTH},
    {"vs", "hosts: ['*'], gateways: [edge], tcp: [{" TO("web") "}]",
     "hosts: ['*'], gateways: [edge], tcp: [{" TO("db") "}]", BOTH},
    {"httproute", ROUTE("{" BACKEND("web") "}"), ROUTE("{" BACKEND("next") "}"), NEITHER},
    {"vs", SITE("{" TO("web") "}"), SITE(FORBIDDEN ", {" TO("web") "}"), BACK},
    {"vs", SITE(FORBIDDEN ", {" AT("/a") TO("web") "}"),
     SITE("{" AT("/a") TO("web") "}, " FORBIDDEN), BOTH}, /* another order always counts */
    {"vs", SITE("{" AT("/a") TO("web") "}"), SITE("{" TO("web") "}"), FORTH},
    {"vs", SITE("{" TO("web") "}"), SITE("{headers: {request: {remove: [x-user]}}, " TO("web") "}"),
     BOTH},
    {"vs", SITE("{" TO("web") "}"), SITE("{headers: {response: {set: {a: b}}}, " TO("web") "}"),
     NEITHER},
    {"vs", NULL, "hosts: ['*'], gateways: [edge], tcp: [{" TO("db") "}]", FORTH},
    {"httproute", NULL, ROUTE("{" BACKEND("web") "}"), FORTH},
    {"httproute", ROUTE("{" BACKEND("web") "}"),
     ROUTE("{timeouts: {request: 1s}, backendRefs: [{name: web, port: 80, weight: 5}]}"), NEITHER},
    {"httproute", ROUTE("{" BACKEND("web") "}"),
     ROUTE("{matches: [{path: {value: /db}}], " BACKEND("db") "}, {" BACKEND("web") "}"), FORTH},
    {"httproute", ROUTE("{" BACKEND("web") "}"),
     ROUTE("{matches: [{path: {value: /admin}}]}, {" BACKEND("web") "}"), BACK},
    {"httproute", "hostnames: [a.test], " ROUTE("{" BACKEND("web") "}"),
     ROUTE("{" BACKEND("web") "}"), BOTH},

    {"dr", NULL,
     "host: web, subsets: [{name: v1, labels: {version: v1}}], trafficPolicy: {tls: "
     "{mode: ISTIO_MUTUAL}, connectionPool: {tcp: {maxConnections: 5}}}",
     NEITHER},
    {"dr", NULL, "host: a.test, trafficPolicy: {tls: {mode: MUTUAL, credentialName: c}}", BOTH},
    {"dr", "host: a.test, trafficPolicy: {tls: {mode: SIMPLE}}",
     "host: a.test, trafficPolicy: {tls: {mode: SIMPLE}, loadBalancer: {simple: RANDOM}}", NEITHER},
    {"gw", NULL, SERVERS(SERVER("a.test", "SIMPLE")), FORTH},
    {"gw", SERVERS(SERVER("a.test", "SIMPLE")), SERVERS(SERVER("a.test, b.test", "SIMPLE")), FORTH},
    {"gw", SERVERS(SERVER("a.test", "SIMPLE")), SERVERS(SERVER("a.test", "MUTUAL")), BOTH},
    {"gw", NULL, SERVERS(SERVER("a.test", "MUTUAL")), BOTH},
    {"gtw", NULL, "gatewayClassName: weft, listeners: [{name: a, port: 80, protocol: HTTP}]",
     FORTH},
    {"referencegrant", NULL, GRANT(""), FORTH},
    {"referencegrant", GRANT(""),
     GRANT(", {group: gateway.networking.k8s.io, kind: HTTPRoute, namespace: b}"), FORTH},
    {"se", NULL, ENTRY "hosts: [a.test]", FORTH},
    {"se", ENTRY "hosts: [a.test], exportTo: [.]", ENTRY "hosts: [a.test], exportTo: [., b]",
     FORTH},
    {"se", ENTRY "hosts: [a.test], exportTo: [.]", ENTRY "hosts: [a.test]", BOTH},
    {"svc", "ports: [{port: 80}]",
     "ports: [{port: 80}]|annotations: {networking.istio.io/exportTo: .}", BOTH},
    {"sidecar", NULL, "egress: [{hosts: [./*]}]", BOTH},
    {"we", "address: 10.0.0.1", "address: 10.0.0.1, weight: 5", NEITHER},
    {"we", "address: 10.0.0.1", "address: 10.0.0.1|labels: {app: web}", BOTH},
    {"ratelimit", NULL, LIMIT(5), BACK},
    {"ratelimit", LIMIT(5), LIMIT(50), FORTH},
    {"wasmplugin", NULL, "url: 'file:///a.wasm'", BOTH},
    {"trafficextension", "lua: {inlineCode: 'a = 1'}", "lua: {inlineCode: 'a = 2'}", BOTH},
    {"telemetry", NULL, "tracing: [{randomSamplingPercentage: 5}]", NEITHER},
    {"meshconfig", NULL,
     "connectTimeout: 3s, defaultConfig: {tracing: {sampling: 5}}, "
     "extensionProviders: [{name: z, zipkin: {service: z.test, port: 9411}}]",
     NEITHER},
    {"meshconfig", NULL, "outboundTrafficPolicy: {mode: REGISTRY_ONLY}", BOTH},
    {"meshconfig", NULL, "defaultConfig: {gatewayTopology: {trustedProxies: [10.0.0.0/8]}}", BOTH},
    {"meshconfig", NULL, "trustDomainAliases: [old.test]", BOTH},
};

static struct object *decode(const struct kind *k, const char *version, struct arena *a)
{
    struct str metadata = str_from(version), spec = metadata;
    struct object_list list = {0};
    struct findings f;

    if (!str_cut(&metadata, '|', &spec)) {
        spec = str_from(version);
        metadata = STR("");
    }
    findings_init(&f, a);
    if (documents_parse(
            arena_printf(
                a, "apiVersion: %.*s\nkind: %s\nmetadata: {name: default, %.*s}\nspec: {%.*s}",
                STR_ARG(kind_api_version(k, a)), kind_word(k), STR_ARG(metadata), STR_ARG(spec)),
            STR("test"), SYNTAX_AUTO, a, &list, &f))
        fail_msg("%s: %.*s", version, STR_ARG(f.first->detail));
    return list.items[0];
}

static struct str stored(const struct kind *k, const char *version, struct arena *a)
{
    struct buf b;
    struct str json;

    if (!version)
        return STR_NONE;
    buf_init(&b, SIZE_MAX);
    json_write(encode_object(decode(k, version, a), a), 0, &b);
    json = arena_str(a, buf_str(&b));
    buf_done(&b);
    return json;
}

TEST_WITH_MODULES(only_what_is_known_to_be_harmless_gives_no_access)
{
    size_t wrong = 0;
    struct arena a;

    arena_init(&a);
    for (size_t i = 0; i < COUNT(rows); i++) {
        const struct kind *k = kind_find_any(str_from(rows[i].kind));
        const struct str kind = str_from(k->name), one = stored(k, rows[i].a, &a),
                         other = stored(k, rows[i].b, &a);
        const unsigned opens = (access_change_can_open(NULL, kind, one, other) ? FORTH : NEITHER) |
                               (access_change_can_open(NULL, kind, other, one) ? BACK : NEITHER);

        if (opens != rows[i].opens)
            print_error("%u for\n%.*s\n%.*s\n", opens, STR_ARG(one), STR_ARG(other));
        wrong += opens != rows[i].opens;
    }
    CHECK_INT(wrong, 0);
    CHECK(access_change_can_open(NULL, STR("OfALaterRelease"), STR("{}"), STR_NONE));
    arena_done(&a);
}

TEST(an_allow_policy_may_go_if_another_guards_its_workloads)
{
    static const struct {
        const char *other;
        bool opens;
    } others[] = {
        {WEB FROM("b"), false},
        {"", false},
        {"|namespace: istio-system", false},
        {"|namespace: elsewhere", true},
        {"selector: {matchLabels: {app: db}}", true},
        {WEB "action: DENY, " FROM("b"), true},
        {WEB FROM("b") "|annotations: {istio.io/dry-run: 'true'}", true},
    };
    const struct kind *k = kind_get(KIND_AUTHORIZATION_POLICY);
    struct arena a;

    arena_init(&a);
    for (size_t i = 0; i < COUNT(others); i++) {
        struct access_others o = {.root_namespace = STR("istio-system")};

        access_others_add(&o, decode(k, others[i].other, &a));
        CHECK_INT(
            access_change_can_open(&o, str_from(k->name), stored(k, WEB FROM("a"), &a), STR_NONE),
            others[i].opens);
        access_others_done(&o);
    }
    arena_done(&a);
}

TEST(the_first_allow_policy_of_its_workloads_gives_no_access)
{
    static const struct {
        const char *former;
        bool opens;
    } formers[] = {
        {"selector: {matchLabels: {app: db}}", false},
        {"|namespace: elsewhere", false},
        {WEB "action: DENY, " FROM("b"), false},
        {WEB FROM("b") "|annotations: {istio.io/dry-run: 'true'}", false},
        {WEB FROM("b"), true},
        {"selector: {matchLabels: {app: web, version: v1}}", true},
        {"selector: {matchLabels: {version: v1}}", true},
        {"targetRefs: [{kind: Service, group: '', name: web}]", true},
        {"", true},
        {"|namespace: istio-system", true},
    };
    const struct kind *k = kind_get(KIND_AUTHORIZATION_POLICY);
    struct arena a;

    arena_init(&a);
    for (size_t i = 0; i < COUNT(formers); i++) {
        struct access_others o = {.root_namespace = STR("istio-system"), .arena = &a};

        access_others_add_former(&o, decode(k, formers[i].former, &a));
        CHECK_INT(
            access_change_can_open(&o, str_from(k->name), STR_NONE, stored(k, WEB FROM("a"), &a)),
            formers[i].opens);
        access_others_done(&o);
    }
    arena_done(&a);
}

TEST(a_restriction_may_go_with_its_site_unless_its_hosts_stay_served)
{
#define OF_SITE "|labels: {weft/site: a}"
    static const struct {
        const char *remaining;
        bool opens;
    } gateways[] = {
        {SERVERS(SERVER("b.x.test", "SIMPLE")), false},
        {SERVERS(SERVER("b.x.test", "SIMPLE")) OF_SITE, true},
        {SERVERS(SERVER("a.x.test", "SIMPLE")), true},
        {SERVERS(SERVER("'*.x.test'", "SIMPLE")), true},
        {SERVERS(SERVER("'./*'", "SIMPLE")), true},
    };
    const struct kind *k = kind_get(KIND_AUTHORIZATION_POLICY), *gateway = kind_get(KIND_GATEWAY);
    struct arena a;

    arena_init(&a);
    for (size_t i = 0; i < COUNT(gateways); i++) {
        const struct str policy =
            stored(k, "action: CUSTOM, provider: {credentialName: staff}, rules: [{}]" OF_SITE, &a);
        struct access_others o = {.root_namespace = STR("istio-system"), .arena = &a};

        access_others_add_former(
            &o, decode(gateway, SERVERS(SERVER("a.x.test", "SIMPLE")) OF_SITE, &a));
        access_others_add(&o, decode(gateway, gateways[i].remaining, &a));
        CHECK_INT(access_change_can_open(&o, str_from(k->name), policy, STR_NONE),
                  gateways[i].opens);
        access_others_done(&o);
    }
    arena_done(&a);
}
