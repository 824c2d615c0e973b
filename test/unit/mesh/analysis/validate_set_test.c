/* Each warning, with a document that gets it and a similar one that gets none. */
#include "mesh/analysis/validate_set.h"

#include "mesh/document/copy.h"
#include "mesh/format/finding_codes.h"
#include "test/unit/fixtures/analysis_world.h"

static const struct row {
    enum finding_code code;
    bool is_found_offline;
    const char *wrong, *right, *words;
} rows[] = {
    {FIND_UNREACHABLE, true, TCP(""), TCP("match: [{port: 9187}], "), "tcp[0] takes all"},
    {FIND_INI_LITERAL, true, INI_WHEN("x # staff"), INI_WHEN("x ; staff"), "begins with ';'"},
    {FIND_INI_LITERAL, true, INI_WHEN("x,y"), INI_WHEN("\"x,y\""), "given again"},
    {FIND_INI_LITERAL, true, INI_WHEN("'x'"), INI_WHEN("x"), "single quotes"},
    {FIND_NEVER_MATCHES, true, INI("to.operation.paths = /a  # staff"),
     INI("to.operation.paths = /a"), "begins with ';'"},
    {FIND_NEVER_MATCHES, true, INI("to.operation.methods = POST, PUT"),
     INI("to.operation.methods = POST"), "given again"},
    {FIND_NEVER_MATCHES, true, FROM("principals: ['spiffe://cluster.local/ns/shop/sa/db']"),
     FROM("principals: [cluster.local/ns/shop/sa/db]"), "without spiffe://"},
    {FIND_NEVER_MATCHES, true, FROM("notPrincipals: ['cluster.local/ns/*/sa/db']"),
     FROM("notPrincipals: ['*/sa/db']"), "only once"},
    {FIND_NEVER_MATCHES, true, FROM("principals: [db]"),
     FROM("principals: [other.test/db]") ALIAS("other.test"), "TRUST-DOMAIN/"},
    {FIND_NEVER_MATCHES, true, FROM("namespaces: [ns/shop]"), FROM("namespaces: ['s*p']"),
     "one word"},
    {FIND_NEVER_MATCHES, true, TO("methods: [get]"), TO("methods: [M-SEARCH, '*']"), "upper case"},
    {FIND_NEVER_MATCHES, true, TO("paths: [admin]"), TO("paths: ['*admin']"), "begins with '/'"},
    {FIND_NEVER_MATCHES, true, TO("paths: ['/a/*/b']"), TO("paths: ['/a/{*}/b']"), "for a segment"},
    {FIND_NEVER_MATCHES, true, TO("paths: ['/a/**']"), TO("paths: ['/a/*']"), "for a segment"},
    {FIND_NEVER_MATCHES, true, TO("paths: ['/a?b=1']"), TO("paths: ['/a;b=1']"), "query"},
    {FIND_NEVER_MATCHES, true, TO("hosts: ['https://a.test']"), TO("hosts: ['a.test:*']"),
     "scheme"},
    {FIND_NEVER_MATCHES, true,
     POLICY("rules: [{when: [{key: source.principal, values: ['spiffe://a/b']}]}]"),
     POLICY("rules: [{when: [{key: source.principal, values: [a/b]}]}]") ALIAS("a"), "spiffe"},
    {FIND_NEVER_MATCHES, true, MATCH("hosts: [web]", "method: {exact: get}"),
     MATCH("hosts: [web]", "method: {exact: GET}"), "upper case"},
    {FIND_NEVER_MATCHES, true, MATCH("hosts: [web]", "uri: {prefix: '/a/*'}"),
     MATCH("hosts: [web]", "uri: {regex: '/a/.*'}"), "no wildcard"},
    {FIND_ANNOTATION, true, NOTED("istio.io/dryrun: 'true'", ""),
     NOTED("istio.io/dry-run: 'true', owner: me", ""), "did you mean"},
    {FIND_ANNOTATION, true, NOTED("weft/suppress: WEFT9", ""),
     NOTED("weft/suppress: 'WEFT2005, WEFT2101'", FOR("wbe")), "not a code"},
    {FIND_ANNOTATION, true, NOTED("weft/expected: slow", ""), NOTED("note: slow", ""),
     "DestinationRule"},
    {FIND_NO_EFFECT, false,
     NET("DestinationRule", "d", "{host: queue, trafficPolicy: {retryBudget: {percent: 5}}}"),
     NET("DestinationRule", "d", "{host: web, trafficPolicy: {retryBudget: {percent: 5}}}"),
     "not HTTP"},
    {FIND_ANY_ADDRESS, true, ENTRY("e", "TCP", "resolution: NONE"),
     ENTRY("e", "TLS", "resolution: NONE"), "every address"},
    {FIND_NO_WORKLOAD, false, POLICY(FOR("wbe")), POLICY(FOR("web")), "did you mean app=web?"},
    {FIND_NO_WORKLOAD, false, POLICY(FOR("wbe")),
     NOTED("galley.istio.io/analyze-suppress: IST0127", FOR("wbe")), "app=wbe"},
    {FIND_NO_WORKLOAD, false, SEC("AuthorizationPolicy", "name: p", "{" FOR("web") "}"),
     SEC("AuthorizationPolicy", "name: p, namespace: istio-system", "{" FOR("web") "}"),
     "one in the namespace shop"},
    {FIND_NO_WORKLOAD, false, SEC("PeerAuthentication", "name: p, namespace: shpo", "{}"),
     SEC("PeerAuthentication", "name: p, namespace: istio-system", "{}"), "shpo has no workload"},
    {FIND_NO_WORKLOAD, true,
     SEC("PeerAuthentication", "name: p, namespace: istio-system", "{" FOR("web") "}"),
     PEER("p", FOR("web")), "root namespace"},
    {FIND_NO_WORKLOAD, false, GATE("g", "egde", "HTTP", "*"), EDGE, "istio=edge?"},
    {FIND_NO_WORKLOAD, false,
     IN("v1", "Service", SHOP("s"), "{selector: {a: b}, ports: [{port: 1}]}"),
     IN("v1", "Service", SHOP("s"), "{selector: {a: b}, ports: [{port: 1}]}")
         NET("WorkloadEntry", "w", "{address: 192.0.2.1, labels: {a: b}}"),
     "a=b"},
    {FIND_NO_TARGET, false, POLICY("targetRefs: [{kind: Service, name: wbe}]"),
     POLICY("targetRefs: [{kind: Service, name: web}]"), "no Service shop/wbe"},
    {FIND_NO_TARGET, false, POLICY("targetRefs: [{kind: Service, name: edge}]"),
     POLICY("selector: {matchLabels: {istio: edge}}"), "is a gateway"},
    {FIND_NO_TARGET, true,
     NET("VirtualService", "a", "{hosts: [web], http: [{delegate: {name: b}}]}"),
     NET("VirtualService", "a", "{hosts: [web], http: [{delegate: {name: b}}]}")
         ROUTE("b", "exportTo: ['*']", "host: web"),
     "shop/b"},
    {FIND_UNKNOWN_HOST, false, CALL("host: wbe"), CALL("host: web"), "wbe.shop"},
    {FIND_UNKNOWN_HOST, true, ROUTE("r", "hosts: [api.test]", "host: web"),
     ROUTE("r", "hosts: [api.test]", "host: web") API("HTTP"), "add a ServiceEntry"},
    {FIND_UNKNOWN_HOST, true, ROUTE("r", "hosts: ['*.test']", "host: web"),
     ROUTE("r", "hosts: ['*.test']", "host: web") API("HTTP"), "add a ServiceEntry"},
    {FIND_UNKNOWN_HOST, true, TLS_TO("*.test", "DISABLE"), TLS_TO("*.local", "DISABLE"), "*.test"},
    {FIND_UNKNOWN_HOST, true, WILD TLS_TO("api.test", "SIMPLE"), WILD TLS_TO("*.test", "SIMPLE"),
     "write the rule for *.test"},
    {FIND_UNKNOWN_HOST, true, CALL("host: api.test"), CALL("host: api.test") API("HTTP"),
     "api.test"},
    {FIND_UNKNOWN_HOST, true,
     CALL("host: api.test") ENTRY("e", "HTTP", "resolution: DNS, exportTo: [other]"),
     CALL("host: api.test") ENTRY("e", "HTTP", "resolution: DNS, exportTo: [.]"), "not exported"},
    {FIND_DESTINATION_PORT, false, CALL("host: web, port: {number: 8080}"),
     CALL("host: web, port: {number: 80}"), "it has 80"},
    {FIND_DESTINATION_PORT, false, CALL("host: db"), ROUTE("r", "hosts: [db]", "host: db"),
     "5432, 9187"},
    {FIND_EMPTY_SUBSET, false, SUBSET("v2"), SUBSET("v1"), "subset \"s\""},
    {FIND_GATEWAY_UNREACHABLE, false, EDGE CALL("host: edge, port: {number: 80}"),
     EDGE EDGE_SERVICE("80") CALL("host: edge, port: {number: 80}"), "has no Service"},
    {FIND_GATEWAY_UNREACHABLE, false, EDGE EDGE_SERVICE("81") CALL("host: edge"),
     EDGE EDGE_SERVICE("80") CALL("host: edge"), "opens port 81"},
    {FIND_UNKNOWN_CALLER, false, FROM("namespaces: [shpo]"), FROM("namespaces: [shop, default]"),
     "shpo"},
    {FIND_UNKNOWN_CALLER, false, FROM("principals: [cluster.local/ns/shop/sa/bd]"),
     FROM("principals: [cluster.local/ns/default/sa/host-1]"), "shop/bd"},
    {FIND_NEVER_MATCHES, true, FROM("principals: [cluster.local/shop/db]"),
     FROM("principals: [other.test/ns/a/sa/b]") ALIAS("other.test"), "TRUST-DOMAIN/"},
    {FIND_UNKNOWN_CALLER, false, FROM("serviceAccounts: [bd]"),
     FROM("serviceAccounts: [db, shop/web]"), "shop/bd"},
    {FIND_NO_PROVIDER, true, CUSTOM PROVIDER("other"), CUSTOM PROVIDER("opa"), "refused"},
    {FIND_NO_PROVIDER, true, LOGS("otel"), LOGS("envoy"), "otel"},
    {FIND_HOST_NOT_SERVED, true, EDGE AT_EDGE("b.test", "host: web"),
     EDGE AT_EDGE("'*.test'", "host: web"), "Gateway shop/g"},
    {FIND_HOST_NOT_SERVED, true,
     GATE("g", "edge", "HTTP", "other/*") AT_EDGE("a.test", "host: web"),
     GATE("g", "edge", "HTTP", "./*") AT_EDGE("a.test", "host: web"), "namespace shop"},
    {FIND_NO_AUTHENTICATION, true, FROM("requestPrincipals: ['*']"),
     FROM("requestPrincipals: ['*']") TOKENS(FOR("web")), "token"},
    {FIND_NO_AUTHENTICATION, false,
     FROM("requestPrincipals: ['*']") TOKENS("selector: {matchLabels: {istio: edge}}"),
     FROM("requestPrincipals: ['*']") TOKENS(FOR("web")), "token"},
    {FIND_NO_AUTHENTICATION, false, EDGE CLAIM TOKENS(FOR("web")),
     EDGE CLAIM TOKENS("selector: {matchLabels: {istio: edge}}"), "claim"},
    {FIND_WORKLOAD_PORT, false, TO("ports: ['80']"), TO("ports: ['8080']"), "write 8080"},
    {FIND_WORKLOAD_PORT, false, PEER("p", FOR("web") ", portLevelMtls: {8008: {mode: STRICT}}"),
     PEER("p", FOR("web") ", portLevelMtls: {8080: {mode: STRICT}}"), "8008"},
    {FIND_WORKLOAD_PORT, false, SCRIPT(FOR("web"), "SERVER", "80"),
     SCRIPT(FOR("web"), "SERVER", "8080"), "write 8080"},
    {FIND_WORKLOAD_PORT, false, EDGE SCRIPT(AT_GATEWAY, "CLIENT", "8080"),
     EDGE SCRIPT(AT_GATEWAY, "CLIENT", "80"), "listens on port 8080"},
    {FIND_WORKLOAD_PORT, false, EDGE SCRIPT(AT_GATEWAY, "SERVER", "80"),
     EDGE SCRIPT(AT_GATEWAY, "CLIENT", "80"), "write mode CLIENT"},
    {FIND_UNKNOWN_HOST, false, CALLS("", "outbound|80||web.shop.svc.other.test"),
     CALLS("", "outbound|80||web.shop.svc.cluster.local"), "will get 503"},
    {FIND_UNKNOWN_HOST, false, CALLS("weft/clusters: 'a=wbe:80'", "a"),
     CALLS("weft/clusters: 'outbound|80||old=web:80'", "outbound|80||old"), "no service wbe.shop"},
    {FIND_UNKNOWN_CALLER, false, IMPORTED("other.test"), IMPORTED("other.test") ALIAS("other.test"),
     "every call to this service fails"},
    {FIND_WORKLOAD_PORT, false, SCRIPT(AT_WEB, "SERVER", "81"), SCRIPT(AT_WEB, "CLIENT", "81"),
     "port 81"},
    {FIND_WORKLOAD_PORT, false, PLUGIN(FOR("queue")), PLUGIN(FOR("queue") ", type: NETWORK"),
     "only TCP"},
    {FIND_UNDECLARED_PROTOCOL, false, TOKENS(FOR("db")), TOKENS(FOR("web")),
     "port 5432 of shop/db"},
    {FIND_UNDECLARED_PROTOCOL, false, PLUGIN(FOR("db")), PLUGIN(FOR("db") ", type: NETWORK"),
     "port 5432 of shop/db"},
    {FIND_UNDECLARED_PROTOCOL, false,
     IN("weft/v1", "RateLimit", SHOP("l"), "{limits: [{name: l, requests: 1}]}"),
     IN("weft/v1", "RateLimit", SHOP("l"), "{" AT_WEB ", limits: [{name: l, requests: 1}]}"),
     "port 5432 of shop/db"},
    {FIND_TLS_REFUSED, false, STRICT("web") TLS_TO("web", "DISABLE"),
     STRICT("db") TLS_TO("web", "DISABLE"), "PeerAuthentication shop/p requires"},
    {FIND_TLS_REFUSED, false, STRICT("web") TLS_TO("web", "SIMPLE"),
     STRICT("web") TLS_TO("web", "ISTIO_MUTUAL"), "port 80 of shop/web"},
    {FIND_TLS_REFUSED, false, STRICT("web") TLS_TO("*.local", "DISABLE"),
     STRICT("web") TLS_TO("*.test", "DISABLE") API("HTTP"), "shop/web"},
    {FIND_UNKNOWN_CALLER, false, FROM("principals: [clster.local/ns/shop/sa/db]"),
     FROM("principals: [old.test/ns/shop/sa/db]") ALIAS("old.test"), "trust domain"},
    {FIND_UNKNOWN_CALLER, false, FROM("principals: ['old.test/*']"),
     FROM("principals: ['*/sa/db']"), "trust domain"},
    {FIND_UNKNOWN_CALLER, false, FROM("trustDomains: [old.test]"),
     FROM("trustDomains: [cluster.local]"), "trust domain"},
    {FIND_NEVER_MATCHES, true, TO("methods: [DELTE]"), TO("methods: [DELETE, 'PROP*']"),
     "known method"},
    {FIND_NEVER_MATCHES, true, MATCH("hosts: [web]", "uri: {prefix: api}"),
     MATCH("hosts: [web]", "uri: {prefix: /api}"), "begins with '/'"},
    {FIND_SUBSETS_BYPASSED, true,
     EDGE SUBSET("v1") CALL("host: web, subset: s") AT_EDGE("a.test", "host: web"),
     EDGE SUBSET("v1") CALL("host: web, subset: s") AT_EDGE("a.test", "host: web, subset: s"),
     "shop/r"},
    {FIND_NOT_ACCEPTED, true, SHARED("Same", "blog") GRANTED, SHARED("Same", "shop"), "admit"},
    {FIND_NOT_PERMITTED, true, SHARED("All", "blog"), SHARED("All", "blog") GRANTED, "shop/web"},
    {FIND_ROUTE_CONFLICT, true, CALL("host: web") ROUTE("r2", "hosts: [web]", "host: web"),
     CALL("host: web") ROUTE("r2", "hosts: [db]", "host: web"), "shop/r2"},
    {FIND_SELECTOR_CONFLICT, true, PEER("a", "") PEER("b", ""), PEER("a", "") PEER("b", FOR("web")),
     "older"},
    {FIND_SELECTOR_CONFLICT, true, PEER("a", FOR("web")) PEER("b", FOR("web")),
     PEER("a", FOR("web")) PEER("b", FOR("db")), "shop/b"},
    {FIND_SELECTOR_CONFLICT, false,
     PEER("a", FOR("web")) PEER("b", "selector: {matchLabels: {version: v1}}"),
     PEER("a", FOR("db")) PEER("b", "selector: {matchLabels: {version: v1}}"), "shop/b"},
    {FIND_GATEWAY_CONFLICT, true, EDGE GATE("h", "edge", "TCP", "b.test"),
     EDGE GATE("h", "edge", "HTTP2", "b.test"), "another protocol"},
    {FIND_GATEWAY_CONFLICT, true, EDGE GATE("h", "edge", "HTTP", "a.test"), EDGE,
     "a.test on port 80"},
    {FIND_ENTRY_CONFLICT, true, API("TLS") ENTRY("b", "HTTP", "resolution: DNS"),
     API("TLS") ENTRY("b", "TLS", "resolution: DNS"), "another protocol"},
};

static void analyze(struct docs *d, const char *text, const struct validate_scope *scope)
{
    *d = (struct docs){0};
    findings_init(&d->findings, &d->arena);
    d->result = documents_parse(str_from(text), STR("(stdin)"), SYNTAX_AUTO, &d->arena, &d->objects,
                                &d->findings);
    validate_set(&d->objects, scope, &d->findings);
}

static bool says(const struct finding *x, const char *words)
{
    size_t at;

    return str_find(x->detail, str_from(words), &at) || str_find(x->hint, str_from(words), &at);
}

/* Are there only warnings of this code, or none if `words` is NULL? */
static bool gives(const char *text, const struct validate_scope *scope, enum finding_code code,
                  const char *words)
{
    struct docs d;
    bool is_right;

    analyze(&d, text, scope);
    is_right = d.findings.errors == 0 &&
               d.findings.warnings == (words ? docs_count(&d, code) : 0) &&
               (!words || (says(docs_find(&d, code), words) && docs_find(&d, code)->line > 0));
    if (!is_right) {
        print_error("%swanted WEFT%d, %s, %s:\n", text, (int)code, words ? words : "absent",
                    scope->is_partial ? "offline" : "online");
        docs_print(&d);
    }
    docs_done(&d);
    return is_right;
}

TEST_WITH_MODULES(each_slip_gets_its_code_and_its_correction_gets_none)
{
    size_t wrong = 0;

    for (const struct row *r = rows; r < rows + COUNT(rows); r++) {
        wrong += !gives(r->wrong, &online, r->code, r->words);
        wrong += !gives(r->wrong, &offline, r->code, r->is_found_offline ? r->words : NULL);
        wrong += !gives(r->right, &online, r->code, NULL);
        wrong += !gives(r->right, &offline, r->code, NULL);
    }
    CHECK_INT(wrong, 0);
}

TEST(every_code_of_the_analysis_has_a_row_and_every_row_has_help)
{
    const struct finding_help *h;
    size_t covered = 0;

    for (size_t i = 0; (h = finding_code_at(i)); i++) {
        size_t count = 0;

        for (size_t k = 0; k < COUNT(rows); k++)
            count += rows[k].code == h->code;
        /* The corpus, validate_test.c, unsafe_test.c and site_coverage_test.c have the others. */
        CHECK(count > 0 || h->code <= FIND_DEPRECATED || h->code == FIND_NO_CREDENTIAL ||
              h->code == FIND_POLICY_SKIPPED || h->code == FIND_HOST_AVOIDS_POLICY ||
              h->code == FIND_SITE_LEAVES_POLICY);
        covered += count;
    }
    CHECK_INT(covered, COUNT(rows));
}

TEST(offline_a_missing_document_is_only_a_warning)
{
    CHECK(gives(CALL("host: web, subset: s"), &offline, FIND_REFERENCE, "subset"));
    CHECK(gives(AT_EDGE("a.test", "host: web"), &offline, FIND_REFERENCE, "no Gateway shop/g"));
}

/* ---- changes ---- */

/* Return the findings of a change, as codes and documents. Stored documents have no nodes. */
static const char *change(const char *stored, const char *sent, bool is_deletion)
{
    struct validate_index *index = validate_index_new(STR("cluster.local"));
    static char out[512];
    struct docs old, d;
    struct str text = STR("");

    docs_parse(&old, str_from(stored), SYNTAX_YAML);
    docs_parse(&d, str_from(sent), SYNTAX_YAML);
    CHECK(old.result == 0 && d.result == 0);
    for (size_t i = 0; i < old.objects.count; i++)
        validate_index_set(index, object_copy(old.objects.items[i], &old.arena), true);
    listings = 0;
    validate_change(index, &d.objects, is_deletion ? d.objects.count : 0, &online, &d.findings);
    for (const struct finding *x = d.findings.first; x; x = x->next)
        text =
            arena_printf(&d.arena, "%.*s%d %.*s;", STR_ARG(text), (int)x->code, STR_ARG(x->object));
    str_fit(out, sizeof(out), text);
    validate_index_free(index);
    docs_done(&old);
    docs_done(&d);
    return out;
}

#define CHECK_CHANGE(stored, sent, is_deletion, want)                                              \
    CHECK_STR(str_from(change(stored, sent, is_deletion)), want)

TEST(a_change_is_warned_of_what_it_breaks_in_other_documents)
{
    CHECK_CHANGE(API("HTTP") CALL("host: api.test"), API("HTTP"), true,
                 "2103 VirtualService shop/r;");
    CHECK_CHANGE(EDGE EDGE_SERVICE("80") CALL("host: edge"), EDGE_SERVICE("80"), true,
                 "2106 VirtualService shop/r;");
    CHECK_CHANGE(CUSTOM PROVIDER("opa"), PROVIDER("other"), false,
                 "2108 AuthorizationPolicy shop/p;");
    CHECK_CHANGE(SUBSET("v2"), CALL("host: web, subset: s"), false, "2105 VirtualService shop/r;");
}

#define RULES(rules) NET("VirtualService", "r", "{hosts: [a.test], " rules "}")
#define TO_WEB       "route: [{destination: {host: web}}]"
#define TO_SUBSET    "{host: web, subset: s}"
#define ANY_SUBSET                                                                                 \
    NET("DestinationRule", "d", "{host: '*.local', subsets: [{name: s, labels: {version: v1}}]}")

TEST(every_kind_of_reference_keeps_its_target)
{
    static const char *const changes[][2] = {
        {EDGE RULES("gateways: [g], http: [{" TO_WEB "}]"), EDGE},
        {EDGE RULES("gateways: [shop/g], http: [{" TO_WEB "}]"), EDGE},
        {EDGE RULES("http: [{match: [{gateways: [g]}], " TO_WEB "}]"), EDGE},
        {EDGE RULES("tcp: [{match: [{gateways: [g]}], " TO_WEB "}]"), EDGE},
        {EDGE RULES("tls: [{match: [{sniHosts: [a.test], gateways: [g]}], " TO_WEB "}]"), EDGE},
        {SUBSET("v1") CALL("host: web.shop.svc.cluster.local, subset: s"), SUBSET("v1")},
        {SUBSET("v1") RULES("http: [{mirror: " TO_SUBSET ", " TO_WEB "}]"), SUBSET("v1")},
        {SUBSET("v1") RULES("http: [{mirrors: [{destination: " TO_SUBSET "}], " TO_WEB "}]"),
         SUBSET("v1")},
        {SUBSET("v1") RULES("tcp: [{route: [{destination: " TO_SUBSET "}]}]"), SUBSET("v1")},
        {ANY_SUBSET CALL("host: web, subset: s"), ANY_SUBSET},
    };

    for (size_t i = 0; i < COUNT(changes); i++) {
        if (strtol(change(changes[i][0], changes[i][1], true), NULL, 10) != FIND_REFERENCE)
            fail_msg("%s", changes[i][0]);
    }
}

TEST(a_change_is_not_warned_of_what_was_wrong_before)
{
    CHECK_CHANGE(POLICY(FOR("wbe")) CALL("host: wbe") API("HTTP"), API("HTTP"), true, "");
    CHECK_INT(listings, 0);
    CHECK_CHANGE(POLICY(FOR("wbe")) CALL("host: wbe"), SUBSET("v1"), false, "");
}

TEST(many_documents_list_the_workloads_once_and_get_the_same_findings)
{
    struct buf b;
    struct docs d;

    buf_init(&b, 1u << 20);
    for (unsigned i = 0; i < 100; i++)
        buf_printf(&b,
                   SEC("AuthorizationPolicy", SHOP("p%u"),
                       "{" FOR("%s") ", rules: [{from: [{source: {serviceAccounts: [%s]}}]}]}"),
                   i, i % 2 ? "web" : "wbe", i % 4 ? "db" : "bd");
    listings = 0;
    analyze(&d, b.p, &online);
    CHECK_INT(listings, 1);
    CHECK_INT(docs_count(&d, FIND_NO_WORKLOAD), 50);
    CHECK_INT(docs_count(&d, FIND_UNKNOWN_CALLER), 25);
    docs_done(&d);
    buf_done(&b);
}
