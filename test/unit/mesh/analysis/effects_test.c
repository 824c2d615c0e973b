/* Settings without effect: each with a document that is warned of it, and one that is not. */
#include "mesh/analysis/validate_set.h"

#include "mesh/kinds/common.h"
#include "mesh/kinds/virtual_service.h"
#include "test/unit/fixtures/doc_world.h"

#define NET(kind, name, spec)                                                                      \
    "---\n{apiVersion: networking.istio.io/v1, kind: " kind ", metadata: {name: " name             \
    "}, spec: {" spec "}}\n"
#define ENTRY(name, protocol, rest)                                                                \
    NET("ServiceEntry", name,                                                                      \
        "hosts: [" name ".test], ports: [{number: 80, name: p, protocol: " protocol "}], " rest)
#define FOUR                                                                                       \
    "resolution: STATIC, endpoints: [{address: 192.0.2.1}, {address: 192.0.2.2}, "                 \
    "{address: 192.0.2.3}, {address: 192.0.2.4}]"

static const char services[] = ENTRY("http", "HTTP", FOUR) ENTRY("grpc", "GRPC", FOUR)
    ENTRY("tcp", "TCP", FOUR) ENTRY("tls", "TLS", FOUR) ENTRY("none", "HTTP", "resolution: NONE")
        ENTRY("dns", "HTTP", "resolution: DNS");

#define RULE(host, rest)     NET("DestinationRule", "d", "host: " host ".test, " rest)
#define POLICY(host, blocks) RULE(host, "trafficPolicy: {" blocks "}")
#define BALANCE(host, lb)    POLICY(host, "loadBalancer: {" lb "}")
#define HASH(host, key)      BALANCE(host, "consistentHash: {" key "}")
#define PLACES(setting)      POLICY("http", EJECTS ", loadBalancer: {localityLbSetting: {" setting "}}")
#define POOL(host, http)     POLICY(host, "connectionPool: {http: {" http "}}")
#define OUTLIER(host, more)  POLICY(host, "outlierDetection: {maxEjectionPercent: 50, " more "}")
#define TLS(settings)        POLICY("http", "tls: {" settings "}")
#define EJECTS               "outlierDetection: {maxEjectionPercent: 25}"
#define RANDOM               "loadBalancer: {simple: RANDOM}"
#define NEAR                 "loadBalancer: {localityLbSetting: {enabled: true}}"
#define SHARES               "distribute: [{from: a, to: {b: 100}}]"
#define FILES                "clientCertificate: /c, privateKey: /k"
#define TUNNEL               "tunnel: {targetHost: a.test, targetPort: 1}"

#define ROUTES(host, rules) NET("VirtualService", "v", "hosts: [" host ".test], " rules)
#define TO                  "route: [{destination: {host: http.test}}]"
#define HTTP(host, rule)    ROUTES(host, "http: [{" TO ", " rule "}]")
#define RETRY(host, fields) HTTP(host, "retries: {" fields "}")
#define MATCH(fields)       HTTP("http", "match: [{" fields "}]")
#define ANSWER(rule)        ROUTES("http", "http: [{directResponse: {status: 200}, " rule "}]")
#define WEIGHT(n)                                                                                  \
    ROUTES("http", "http: [{route: [{destination: {host: http.test}, weight: " n "}]}]")
#define TLS_RULE(host) ROUTES(host, "tls: [{match: [{sniHosts: [" host ".test]}], " TO "}]")
#define MIRROR         "mirror: {host: http.test}"
#define ABORT(percent) "fault: {abort: {httpStatus: 503, percentage: {value: " percent "}}}"

/* clang-format off */
static const struct row {
    const char *setting; /* the last member of the pointer of the first warning */
    const char *inert, *effective;
} rows[] = {
    {"loadBalancer", POLICY("none", RANDOM), BALANCE("none", "simple: PASSTHROUGH")},
    {"localityLbSetting", POLICY("http", NEAR), POLICY("http", NEAR ", " EJECTS)},
    {"localityLbSetting", BALANCE("http", "simple: PASSTHROUGH, localityLbSetting: {" SHARES "}"), BALANCE("http", "localityLbSetting: {" SHARES "}")},
    {"localityLbSetting", RULE("http", "subsets: [{name: s, trafficPolicy: {" NEAR "}}]"),
     RULE("http", "trafficPolicy: {" EJECTS "}, subsets: [{name: s, trafficPolicy: {" NEAR "}}]")},
    {"localityLbSetting", POLICY("http", "portLevelSettings: [{port: {number: 80}, " NEAR "}]"),
     POLICY("http", "portLevelSettings: [{port: {number: 80}, " NEAR ", " EJECTS "}]")},
    {"distribute", PLACES("enabled: false, " SHARES), PLACES(SHARES)},
    {"failover", PLACES("enabled: false, failover: [{from: a, to: b}]"), PLACES("enabled: false")},
    {"failoverPriority", PLACES(SHARES ", failoverPriority: [a]"), PLACES("failoverPriority: [a]")},
    {"consistentHash", HASH("http", "ringHash: {}"), HASH("tcp", "useSourceIp: true")},
    {"httpHeaderName", HASH("tcp", "httpHeaderName: a"), HASH("http", "httpHeaderName: a")},
    {"httpCookie", HASH("tcp", "httpCookie: {name: a, path: /}"), HASH("http", "httpCookie: {name: a}")},
    {"httpQueryParameterName", HASH("tls", "httpQueryParameterName: a"), HASH("http", "httpQueryParameterName: a")},
    {"path", HASH("http", "httpCookie: {name: a, path: /}"), HASH("http", "httpCookie: {name: a, path: /, ttl: 0s}")},
    {"warmupDurationSecs", BALANCE("http", "warmup: {duration: 1s}, warmupDurationSecs: 2s"), BALANCE("http", "warmupDurationSecs: 2s")},
    {"http", POOL("tcp", "maxRetries: 0"), POLICY("tls", "connectionPool: {http: {maxRetries: 1}}, tls: {mode: SIMPLE}")},
    {"maxRetries", POOL("http", "maxRetries: 0"), POOL("http", "maxRetries: 1")},
    {"maxRetries", POLICY("http", "connectionPool: {http: {maxRetries: 1}}, retryBudget: {}"), POLICY("http", "retryBudget: {budgetInterval: 10s}")},
    {"maxConcurrentStreams", POOL("http", "maxConcurrentStreams: 1"), POOL("http", "maxConcurrentStreams: 1, h2UpgradePolicy: UPGRADE")},
    {"http2KeepAlive", POOL("http", "http2KeepAlive: {interval: 1s, timeout: 1s}"), POOL("grpc", "http2KeepAlive: {interval: 1s, timeout: 1s}")},
    {"h2UpgradePolicy", POOL("grpc", "h2UpgradePolicy: DO_NOT_UPGRADE"), POOL("http", "h2UpgradePolicy: DO_NOT_UPGRADE")},
    {"outlierDetection", POLICY("http", "outlierDetection: {consecutive5xxErrors: 5}"), POLICY("dns", "outlierDetection: {consecutive5xxErrors: 5}")},
    {"outlierDetection", POLICY("http", "outlierDetection: {maxEjectionPercent: 24}"), POLICY("http", EJECTS)},
    {"outlierDetection", POLICY("none", EJECTS), POLICY("tcp", EJECTS)},
    {"outlierDetection", OUTLIER("http", "consecutive5xxErrors: 0"), OUTLIER("http", "consecutive5xxErrors: 0, consecutiveGatewayErrors: 9")},
    {"maxEjectionPercent", POLICY("dns", "outlierDetection: {maxEjectionPercent: 0}"), POLICY("dns", EJECTS)},
    {"consecutiveGatewayErrors", OUTLIER("http", "consecutiveGatewayErrors: 5"), OUTLIER("http", "consecutiveGatewayErrors: 4")},
    {"outlierDetectionHttpErrorCodes", OUTLIER("tcp", "outlierDetectionHttpErrorCodes: [429]"), OUTLIER("http", "outlierDetectionHttpErrorCodes: [429]")},
    {"caCertificates", TLS("caCertificates: /a"), TLS("mode: SIMPLE, caCertificates: /a")},
    {"caCrl", TLS("mode: ISTIO_MUTUAL, caCrl: /a"), TLS("mode: SIMPLE, caCrl: /a")},
    {"credentialName", TLS("credentialName: a"), TLS("mode: MUTUAL, credentialName: a")},
    {"insecureSkipVerify", TLS("insecureSkipVerify: true"), TLS("insecureSkipVerify: false")},
    {"clientCertificate", TLS("mode: SIMPLE, " FILES), TLS("mode: MUTUAL, " FILES)},
    {"privateKey", TLS("privateKey: /k"), TLS("mode: MUTUAL, " FILES)},
    {"sni", TLS("sni: a.test"), TLS("mode: ISTIO_MUTUAL, sni: a.test")},
    {"subjectAltNames", TLS("subjectAltNames: [a]"), TLS("mode: SIMPLE, subjectAltNames: [a]")},
    {"retryBudget", POLICY("tcp", "retryBudget: {}"), POLICY("grpc", "retryBudget: {}")},
    {"tunnel", POLICY("http", TUNNEL), POLICY("tcp", TUNNEL)},
    {"proxyProtocol", NET("DestinationRule", "d", "host: web, trafficPolicy: {proxyProtocol: {}}"), POLICY("tcp", "proxyProtocol: {}")},
    {"loadBalancer", POLICY("http", "portLevelSettings: [{port: {number: 81}, " RANDOM "}]"), POLICY("other", "portLevelSettings: [{port: {number: 81}, " RANDOM "}]")},
    {"tls", POLICY("other", "portLevelSettings: [{port: {number: 81}, " RANDOM "}, {port: {number: 81}, tls: {}}]"),
     POLICY("other", RANDOM ", portLevelSettings: [{port: {number: 81}, tls: {}}]")},
    {"connectionPool", POLICY("http", "connectionPool: {tcp: {}}, portLevelSettings: [{port: {number: 80}, " RANDOM "}]"),
     POLICY("http", "retryBudget: {}, portLevelSettings: [{port: {number: 80}, " RANDOM "}]")},
    {"trafficPolicy", POLICY("http", RANDOM) NET("DestinationRule", "e", "host: http.test, trafficPolicy: {" EJECTS "}"),
     POLICY("http", EJECTS) NET("DestinationRule", "e", "host: http.test, subsets: [{name: s, trafficPolicy: {" NEAR "}}]")},

    {"http", HTTP("tcp", "timeout: 1s"), HTTP("other", "timeout: 1s")},
    {"tcp", ROUTES("http", "tcp: [{" TO "}]"), ROUTES("tcp", "tcp: [{" TO "}]")},
    {"tls", TLS_RULE("tcp"), TLS_RULE("tls")},
    {"timeout", ANSWER("timeout: 1s"), HTTP("http", "timeout: 1s")},
    {"mirror", ANSWER(MIRROR), HTTP("http", MIRROR)},
    {"mirrors", ANSWER("mirrors: [{destination: {host: http.test}}]"), HTTP("http", "mirrors: [{destination: {host: http.test}}]")},
    {"retries", HTTP("http", "retries: {attempts: 1}, " ABORT("100")), HTTP("http", "retries: {attempts: 1}, " ABORT("50"))},
    {"perTryTimeout", HTTP("http", "timeout: 1s, retries: {attempts: 1, perTryTimeout: 2s}"), RETRY("http", "attempts: 1, perTryTimeout: 2s")},
    {"backoff", RETRY("http", "backoff: 1s"), RETRY("http", "attempts: 1, backoff: 1s")},
    {"retryIgnorePreviousHosts", RETRY("http", "retryIgnorePreviousHosts: true"), RETRY("http", "attempts: 0")},
    {"retryRemoteLocalities", RETRY("http", "attempts: 1, retryRemoteLocalities: true"), RETRY("http", "attempts: 2, retryRemoteLocalities: true")},
    {"retryOn", RETRY("http", "attempts: 1, retryOn: retriable-status-codes"), RETRY("http", "attempts: 1, retryOn: 'retriable-status-codes,503'")},
    {"retryOn", RETRY("grpc", "attempts: 1, retryOn: 5xx"), RETRY("grpc", "attempts: 1, retryOn: '5xx,unavailable'")},
    {"retryOn", RETRY("grpc", "attempts: 1, retryOn: gateway-error"), RETRY("grpc", "attempts: 1, retryOn: 5xx, perTryTimeout: 1s")},
    {"mirrorPercentage", HTTP("http", "mirrorPercentage: {value: 1}"), HTTP("http", MIRROR ", mirrorPercentage: {value: 1}")},
    {"mirrorPercent", HTTP("http", MIRROR ", mirrorPercent: 1, mirrorPercentage: {value: 1}"), HTTP("http", MIRROR ", mirrorPercent: 1")},
    {"percent", HTTP("http", "fault: {delay: {fixedDelay: 1s, percent: 1, percentage: {value: 1}}}"), HTTP("http", "fault: {delay: {fixedDelay: 1s, percent: 1}}")},
    {"corsPolicy", HTTP("http", "corsPolicy: {allowMethods: [GET]}"), HTTP("http", "corsPolicy: {allowOrigins: [{exact: a}]}")},
    {"allowOrigin", HTTP("http", "corsPolicy: {allowOrigin: [a], allowOrigins: [{exact: a}]}"), HTTP("http", "corsPolicy: {allowOrigin: [a]}")},
    {"ignoreUriCase", MATCH("ignoreUriCase: true, method: {exact: GET}"), MATCH("ignoreUriCase: true, uri: {prefix: /a}")},
    {"sourceLabels", MATCH("gateways: [mesh], sourceLabels: {a: b}"), MATCH("sourceLabels: {a: b}")},
    {"sourceNamespace", MATCH("gateways: [mesh], sourceNamespace: a"), MATCH("sourceNamespace: a")},
    {"port", MATCH("port: 81"), MATCH("port: 80")},
    {"port", ROUTES("tcp", "tcp: [{match: [{port: 81}], " TO "}]"), ROUTES("tcp", "tcp: [{match: [{port: 80}], " TO "}]")},
    {"weight", WEIGHT("10"), WEIGHT("100")},
};

/* Fields that have an effect whenever their message has one, or that the check of a single document
 * reports or refuses (validate_test.c). */
static const char others[] =
    " simple useSourceIp ringHash maglev minimumRingSize tableSize name value ttl attributes from to enabled warmup duration"
    " minimumPercent aggression maxConnections connectTimeout tcpKeepalive probes time interval maxConnectionDuration idleTimeout"
    " http1MaxPendingRequests http2MaxRequests maxRequestsPerConnection useClientProtocol consecutiveErrors"
    " splitExternalLocalOriginErrors consecutiveLocalOriginFailures consecutive5xxErrors baseEjectionTime minHealthPercent mode"
    " portLevelSettings number protocol targetHost targetPort version minRetryConcurrency budgetInterval"
    " hosts gateways exportTo match uri scheme method authority headers queryParams withoutHeaders sniHosts destinationSubnets"
    " route destination host subset request response set add remove redirect derivePort redirectCode prefixRewrite directResponse"
    " status body string bytes delegate namespace rewrite uriRegexRewrite attempts fault delay fixedDelay percentage abort"
    " httpStatus grpcStatus allowOrigins allowMethods allowHeaders exposeHeaders maxAge allowCredentials unmatchedPreflights"
    " maxRequestBytes ";
/* clang-format on */

static bool knows_host(void *arg, struct str fqdn, struct str ns)
{
    (void)arg;
    (void)ns;
    return str_starts(fqdn, STR("web."));
}

static bool warns_of(const char *documents, const char *setting)
{
    static const struct validate_scope scope = {.knows_host = knows_host};
    const struct finding *x;
    struct docs d = {0};
    bool is_right;

    findings_init(&d.findings, &d.arena);
    d.result = documents_parse(arena_printf(&d.arena, "%s%s", services, documents), STR("(stdin)"),
                               SYNTAX_AUTO, &d.arena, &d.objects, &d.findings);
    validate_set(&d.objects, &scope, &d.findings);
    x = docs_count(&d, FIND_NO_EFFECT) ? docs_find(&d, FIND_NO_EFFECT) : NULL;
    is_right = d.findings.errors == 0 &&
               (setting ? x && x->hint.n > 0 &&
                              str_ends(x->pointer, arena_printf(&d.arena, "/%s", setting))
                        : !x);
    if (!is_right) {
        print_error("%swanted a warning of %s:\n", documents, setting ? setting : "nothing");
        docs_print(&d);
    }
    docs_done(&d);
    return is_right;
}

TEST(a_setting_gets_a_warning_only_where_it_has_no_effect)
{
    size_t wrong = 0;

    for (const struct row *r = rows; r < rows + COUNT(rows); r++)
        wrong += (size_t)!warns_of(r->inert, r->setting) + !warns_of(r->effective, NULL);
    CHECK_INT(wrong, 0);
}

static size_t count_unconsidered(const struct schema *s)
{
    size_t count = 0;

    for (const struct field *f = s->fields; f < s->fields + s->count; f++) {
        char word[64];
        bool is_considered;

        (void)snprintf(word, sizeof(word), " %s ", f->name);
        is_considered = f->status == FIELD_UNSUPPORTED || strstr(others, word);
        for (size_t i = 0; i < COUNT(rows); i++)
            is_considered = is_considered || strcmp(rows[i].setting, f->name) == 0;
        if (!is_considered)
            print_error("%s.%s: add a row, or list it among the others\n", s->name, f->name);
        count += !is_considered + (f->message ? count_unconsidered(f->message) : 0);
    }
    return count;
}

TEST(every_field_of_traffic_policies_and_routes_has_been_considered)
{
    CHECK_INT(count_unconsidered(&traffic_policy_schema), 0);
    CHECK_INT(count_unconsidered(&virtual_service_schema), 0);
}
