/* Documents that leave access wider than they say are refused, and stored ones are reported. */
#include "mesh/analysis/parts.h"
#include "mesh/base/limits.h"
#include "mesh/document/copy.h"
#include "test/unit/fixtures/analysis_world.h"

#define DENY(rule)   POLICY(FOR("web") ", action: DENY, rules: [{" rule "}]")
#define ALLOW(rule)  POLICY(FOR("web") ", rules: [{" rule "}]")
#define PORTS(list)  "to: [{operation: {ports: [" list "]}}]"
#define CLAIMS(how)  "when: [{key: 'request.auth.claims[role]', " how ": [guest]}]"
#define MODE(mode)   "mtls: {mode: " mode "}"
#define TO_WEB       "route: [{destination: {host: web}}]"
#define FORBID       "directResponse: {status: 403}"
#define ADMIN        "match: [{uri: {prefix: /admin}}], "
#define ONLY_ENTRIES "outboundTrafficPolicy: {mode: REGISTRY_ONLY}"
#define CLOSED                                                                                     \
    IN("mesh.istio.io/v1alpha1", "MeshConfig", "name: default, namespace: istio-system",           \
       "{" ONLY_ENTRIES "}")
#define HTTP(name, head, rules) NET("VirtualService", name, "{" head ", http: [" rules "]}")
#define WEB(rules)              HTTP("r", "hosts: [web]", rules)
#define OUTSIDE(rule)           HTTP("r", "hosts: [api.test]", "{" rule "}")
#define AT_G                    "hosts: [a.test], gateways: [g]"
#define TRAFFIC(name, policy)                                                                      \
    NET("DestinationRule", name, "{host: api.test, trafficPolicy: {" policy "}}")
#define AT_PORT(port) "portLevelSettings: [{port: {number: " port "}, tls: {mode: SIMPLE}}]"
#define LIMIT(to, rest)                                                                            \
    IN("weft/v1", "RateLimit", SHOP("l"), "{" to ", limits: [{name: l, requests: 1, " rest "}]}")
#define LUA(rest, code)                                                                            \
    IN("extensions.istio.io/v1alpha1", "TrafficExtension", SHOP("x"),                              \
       "{" rest ", lua: {inlineCode: '" code "'}}")
#define GUARD            "function envoy_on_request(h) h:respond({}, \"\") end"
#define SERVER_AT(ports) FOR("web") ", match: [{mode: SERVER, ports: [" ports "]}]"
#define HTTPS(name, tls)                                                                           \
    NET("Gateway", name,                                                                           \
        "{selector: {istio: edge}, servers: [{port: {number: 443, name: p, protocol: HTTPS}, "     \
        "hosts: [a.test], tls: {serverCertificate: /c, privateKey: /k, " tls "}}]}")
#define MUTUAL "mode: MUTUAL, caCertificates: /a"
#define FRONTEND(port)                                                                             \
    K8S("Gateway", SHOP("edge"),                                                                   \
        "gatewayClassName: c, listeners: [{name: h, port: 443, protocol: HTTPS, tls: "             \
        "{certificateRefs: [{name: c}]}}], tls: {frontend: {default: {}, perPort: [{port: " port   \
        ", tls: {validation: {caCertificateRefs: [{group: '', kind: ConfigMap, name: a}]}}}]}}")
#define FLOOR(key)                                                                                 \
    SEC("PeerAuthentication", "name: f, namespace: istio-system, " key ": 'true'}",                \
        "{" MODE("STRICT") "}")
#define IN_ROOT(spec) SEC("PeerAuthentication", "name: p, namespace: istio-system", "{" spec "}")
#define INI_RULE(action, line)                                                                     \
    "[AuthorizationPolicy p]\naction = " action "\n[.rules]\nwhen.key = request.headers[a]\n" line \
    "\n"
#define EDGE_DENY(rule)  POLICY(AT_GATEWAY ", action: DENY, rules: [{" rule "}]")
#define WHEN(key, value) "when: [{key: '" key "', values: ['" value "']}]"
#define FOREIGNER        "from: [{source: {principals: [other.test/ns/a/sa/b]}}]"
#define SERVICE(app, port)                                                                         \
    IN("v1", "Service", SHOP("more"), "{selector: {app: " app "}, ports: [{name: http, " port "}]}")
#define PASSWORD(rule)                                                                             \
    POLICY(AT_GATEWAY ", action: CUSTOM, provider: {credentialName: u}, rules: [{" rule "}]")
#define HOSTS(list) "to: [{operation: {hosts: [" list "]}}]"
#define CLOSED_WEB  PEER("w", FOR("web") ", " MODE("STRICT"))
#define SERVED      EDGE AT_EDGE("a.test", "host: web")

#define MESH(spec)                                                                                 \
    IN("mesh.istio.io/v1alpha1", "MeshConfig", "name: default, namespace: istio-system",           \
       "{" spec "}")
#define LOGIN(pattern)                                                                             \
    MESH("extensionProviders: [{name: a, envoyExtAuthzHttp: {service: a.test, port: 80, "          \
         "headersToUpstreamOnAllow: [id, '" pattern "']}}]")
#define ADMITS(from) SHARED(from ", selector: {matchLabels: {team: a}}", "shop")
#define BELOW(rule)  HTTP("r", "hosts: ['*.test']", "{" rule "}")
#define SITE         SITE_AT("edge")
#define SITE_AT(label)                                                                             \
    IN("networking.istio.io/v1", "Gateway", SHOP("s") ", labels: {weft/site: a.test}",             \
       "{selector: {istio: " label                                                                 \
       "}, servers: [{port: {number: 80, name: p, protocol: HTTP}, hosts: [a.test, b.test]}]}")
#define REFUSE(name, hosts)                                                                        \
    SEC("AuthorizationPolicy", SHOP(name),                                                         \
        "{" AT_GATEWAY ", action: DENY, rules: [{to: [{operation: {" hosts "}}]}]}")
#define REDIRECT_B                                                                                 \
    HTTP("s", "hosts: [a.test, b.test], gateways: [s]",                                            \
         "{match: [{authority: {exact: b.test}}], redirect: {authority: a.test}}, {" TO_WEB "}")
#define RESTRICTED                                                                                 \
    IN("networking.istio.io/v1", "Gateway", SHOP("g") ", labels: {weft/site: a.test}",             \
       "{selector: {istio: edge}, servers: [{port: {number: 80, name: p, protocol: HTTP}, hosts: " \
       "[a.test]}]}")                                                                              \
    AT_PORTS("g-allow", "80")
#define AT_PORTS(name, port)                                                                       \
    SEC("AuthorizationPolicy", SHOP(name),                                                         \
        "{" AT_GATEWAY                                                                             \
        ", action: DENY, rules: [{to: [{operation: {hosts: [a.test], ports: ['" port "']}}]}]}")
#define INNER                                                                                      \
    NET("Gateway", "m",                                                                            \
        "{selector: {istio: edge}, servers: [{port: {number: 81, name: p, protocol: HTTP}, "       \
        "hosts: ['*']}]}")
#define AT_M ROUTE("r", "hosts: [a.test], gateways: [m]", "host: web")

#define SOURCE(field) "from: [{source: {" field ": [192.0.2.0/24]}}]"
#define IN_SUBSET                                                                                  \
    NET("DestinationRule", "d",                                                                    \
        "{host: api.test, subsets: [{name: s, trafficPolicy: {tls: {mode: SIMPLE}}}]}")
#define TO_SUBSET      OUTSIDE("route: [{destination: {host: api.test, subset: s}}]")
#define DELEGATING     HTTP("g", AT_G, "{delegate: {name: d}}")
#define DELEGATE(rule) NET("VirtualService", "d", "{http: [{" rule "}]}")

/* `stored` is older. `harmless` is similar to `unsafe`, and is accepted. */
static const struct row {
    enum finding_code code;
    const char *stored, *unsafe, *harmless;
} rows[] = {
    {FIND_NEVER_MATCHES, SERVED, DENY(SOURCE("ipBlocks")), DENY(SOURCE("remoteIpBlocks"))},
    {FIND_NEVER_MATCHES, SERVED, DENY(SOURCE("ipBlocks")), EDGE_DENY(SOURCE("ipBlocks"))},
    {FIND_NEVER_MATCHES, SERVED, ALLOW(SOURCE("notIpBlocks")), ALLOW(SOURCE("ipBlocks"))},
    {FIND_NEVER_MATCHES, SERVED, DENY(WHEN("source.ip", "192.0.2.1")),
     DENY(WHEN("source.ip", "0.0.0.0/0"))},
    {FIND_NEVER_MATCHES, SERVED, DENY("from: [{source: {ipBlocks: [10.0.0.1, '2001:db8::1']}}]"),
     DENY("from: [{source: {ipBlocks: [10.0.0.1, 172.31.0.0/16, 'fd00::/8', '::1']}}]")},
    {FIND_NEVER_MATCHES, EDGE SERVICE("web", "port: 80"),
     DENY(SOURCE("ipBlocks")) AT_EDGE("a.test", "host: more"),
     DENY(SOURCE("ipBlocks")) CALL("host: more")},
    {FIND_UNKNOWN_HOST, API("HTTP"), TLS_TO("*.test", "SIMPLE"), TLS_TO("*.test", "SIMPLE") CLOSED},
    {FIND_NO_EFFECT, API("HTTP"), IN_SUBSET, IN_SUBSET TO_SUBSET},
    {FIND_NEVER_MATCHES, "", DENY("to: [{operation: {methods: [DELTE]}}]"),
     DENY("to: [{operation: {methods: [delete, REFRESH]}}]")},
    {FIND_NEVER_MATCHES, "", WEB("{match: [{uri: {prefix: admin}}], " FORBID "}"),
     WEB("{match: [{uri: {prefix: admin}}], " TO_WEB "}")},
    {FIND_NEVER_MATCHES, "", WEB("{match: [{uri: {exact: '/a/*/b'}}], " FORBID "}"),
     WEB("{match: [{uri: {regex: '/a/.*/b'}}], " FORBID "}")},
    {FIND_NEVER_MATCHES, "", WEB("{match: [{method: {exact: delete}}], " FORBID "}"),
     WEB("{match: [{method: {exact: DELETE}}], " FORBID "}")},
    {FIND_NEVER_MATCHES, "", WEB("{match: [{authority: {exact: 'http://web'}}], " FORBID "}"),
     WEB("{match: [{authority: {exact: 'web:80'}}], " FORBID "}")},
    {FIND_NEVER_MATCHES, "", LIMIT(FOR("web"), "pathPrefix: '/a, /b'"),
     LIMIT(FOR("web"), "pathPrefix: /a")},
    {FIND_INI_LITERAL, "", INI_RULE("DENY", "when.values = a, b"),
     INI_RULE("DENY", "when.values = \"a, b\"")},
    {FIND_INI_LITERAL, "", INI_RULE("ALLOW", "when.notValues = 'a'"),
     INI_RULE("ALLOW", "when.values = 'a'")},
    {FIND_UNREACHABLE, "", WEB("{" TO_WEB "}, {" ADMIN FORBID "}"),
     WEB("{" ADMIN FORBID "}, {" TO_WEB "}, {" FORBID "}")},
    {FIND_UNREACHABLE, EDGE HTTP("z", AT_G, "{" ADMIN TO_WEB "}"),
     HTTP("r", AT_G, "{" ADMIN FORBID "}"), HTTP("r", AT_G, "{" ADMIN TO_WEB "}")},
    {FIND_ROUTE_CONFLICT, HTTP("z", "hosts: [web]", "{" TO_WEB "}"), WEB("{" ADMIN FORBID "}"),
     WEB("{" ADMIN TO_WEB "}")},
    {FIND_NO_EFFECT, "", WEB("{match: [{port: 8080}], " FORBID "}"),
     WEB("{match: [{port: 8080}, {port: 80}], " FORBID "}")},
    {FIND_NO_EFFECT, "", HTTP("r", "hosts: [queue]", "{" FORBID "}"),
     HTTP("r", "hosts: [queue]", "{" TO_WEB "}")},
    {FIND_WARNING, "", WEB("{fault: {abort: {httpStatus: 403}}, " TO_WEB "}"),
     WEB("{fault: {abort: {httpStatus: 503}}, " TO_WEB "}")},
    {FIND_WARNING, "", WEB("{delegate: {name: d}, " FORBID "}"),
     WEB("{delegate: {name: d}, directResponse: {status: 200}}")},
    {FIND_WARNING, "", WEB("{headers: {request: {remove: ['x-user:']}}, " TO_WEB "}"),
     WEB("{headers: {request: {remove: [x-user]}}, " TO_WEB "}")},
    {FIND_ANNOTATION, "", FLOOR("annotations: {weft/flor"), FLOOR("annotations: {weft/flavor")},
    {FIND_ANNOTATION, "", FLOOR("annotations: {weft.io/floor"),
     FLOOR("annotations: {example.com/floor")},
    {FIND_ANNOTATION, "", FLOOR("labels: {weft/floor"), FLOOR("annotations: {weft/floor")},
    {FIND_ANNOTATION, "", NOTED("weft/lock: 'true'", ""), NOTED("weft/look: 'true'", "")},
    {FIND_ANNOTATION, "", NOTED("weft/lockd: 'true'", ""), NOTED("weft/supress: WEFT2101", "")},
    {FIND_SELECTOR_CONFLICT, PEER("z", MODE("PERMISSIVE")), PEER("p", MODE("STRICT")),
     PEER("p", MODE("DISABLE"))},
    {FIND_SELECTOR_CONFLICT, PEER("z", "selector: {matchLabels: {version: v1}}"), STRICT("web"),
     STRICT("db")},
    {FIND_SELECTOR_CONFLICT,
     PEER("z", FOR("web") ", " MODE("STRICT") ", portLevelMtls: {8080: {mode: DISABLE}}"),
     STRICT("web"),
     PEER("p", FOR("web") ", portLevelMtls: {8080: {mode: DISABLE}, 81: {mode: STRICT}}")},
    {FIND_SELECTOR_CONFLICT, NET("Sidecar", "z", "{egress: [{hosts: ['*/*']}]}"),
     NET("Sidecar", "s", "{" ONLY_ENTRIES "}"),
     NET("Sidecar", "s", "{egress: [{hosts: ['./*']}]}")},
    {FIND_NO_WORKLOAD, "", IN_ROOT(FOR("web") ", " MODE("STRICT")),
     IN_ROOT(FOR("web") ", " MODE("DISABLE"))},
    {FIND_NO_WORKLOAD, "", POLICY(FOR("'web # main'")), POLICY(FOR("wbe"))},
    {FIND_NO_TARGET, "", POLICY("targetRefs: [{kind: Service, name: edge}]"),
     POLICY("targetRefs: [{kind: Service, name: wbe}]")},
    {FIND_NO_TARGET, EDGE,
     POLICY("targetRefs: [{group: gateway.networking.k8s.io, kind: Gateway, name: g}]"),
     POLICY("targetRefs: [{group: gateway.networking.k8s.io, kind: Gateway, name: h}]")},
    {FIND_NO_TARGET, "", LIMIT(FOR("web"), "route: a"), LIMIT(AT_GATEWAY, "route: a")},
    {FIND_NO_TARGET, EDGE HTTP("r", AT_G, "{name: login, " TO_WEB "}"),
     LIMIT(AT_GATEWAY, "route: logn"), LIMIT(AT_GATEWAY, "route: login")},
    {FIND_NEVER_MATCHES, HTTPS("h", "mode: SIMPLE"), EDGE_DENY(WHEN("source.namespace", "shop")),
     EDGE_DENY(WHEN("source.namespace", "shop")) HTTPS("h", MUTUAL)},
    {FIND_NEVER_MATCHES, EDGE, EDGE_DENY(FOREIGNER), EDGE_DENY(WHEN("connection.sni", "a.test"))},
    {FIND_NEVER_MATCHES, "", DENY(WHEN("connection.sni", "a.test")),
     POLICY(FOR("db") ", action: DENY, rules: [{" WHEN("connection.sni", "a.test") "}]")},
    {FIND_NEVER_MATCHES, "", DENY(WHEN("connection.sni", "*.test")),
     DENY(WHEN("connection.sni", "*.web.shop.svc.cluster.local"))},
    {FIND_NEVER_MATCHES, "", DENY(WHEN("connection.sni", "a.test")),
     DENY(WHEN("connection.sni", "a.test")) TLS_TO("web", "ISTIO_MUTUAL, sni: a.test")},
    {FIND_WORKLOAD_PORT, "", DENY(PORTS("'80'")), DENY(PORTS("'80', '8080', '9090'"))},
    {FIND_WORKLOAD_PORT, "", POLICY(AT_WEB ", action: DENY, rules: [{" PORTS("'80'") "}]"),
     ALLOW(PORTS("'80'"))},
    {FIND_WORKLOAD_PORT, "", PEER("p", FOR("web") ", portLevelMtls: {80: {mode: STRICT}}"),
     PEER("p", FOR("web") ", portLevelMtls: {80: {mode: DISABLE}}")},
    {FIND_WORKLOAD_PORT, "", LUA(SERVER_AT("{number: 80}"), GUARD),
     SCRIPT(FOR("web"), "SERVER", "80")},
    {FIND_WORKLOAD_PORT, "", PLUGIN(SERVER_AT("{number: 80}")),
     PLUGIN(SERVER_AT("{number: 80}, {number: 8080}"))},
    {FIND_WORKLOAD_PORT, EDGE, LUA(AT_GATEWAY ", match: [{ports: [{number: 8080}]}]", GUARD),
     LUA(AT_GATEWAY ", match: [{ports: [{number: 80}, {number: 443}]}]", GUARD)},
    {FIND_WORKLOAD_PORT, "", LUA(AT_GATEWAY ", match: [{mode: SERVER}]", GUARD),
     LUA(AT_GATEWAY ", match: [{mode: CLIENT}]", GUARD)},
    {FIND_WORKLOAD_PORT, "", DENY(PORTS("'443', '9090'")), DENY(PORTS("'8080', '9090'"))},
    {FIND_WORKLOAD_PORT, "", DENY(WHEN("destination.port", "81")),
     POLICY(FOR("later") ", action: DENY, rules: [{" PORTS("'81'") "}]")},
    {FIND_WORKLOAD_PORT, "", ALLOW("to: [{operation: {notPorts: ['81']}}]"),
     POLICY("action: DENY, rules: [{" PORTS("'81'") "}]")},
    {FIND_WORKLOAD_PORT, SERVICE("web", "port: 81, targetPort: 82"), DENY(PORTS("'83'")),
     DENY(PORTS("'82'"))},
    {FIND_WORKLOAD_PORT, "", PEER("p", FOR("db") ", portLevelMtls: {80: {mode: STRICT}}"),
     PEER("p", FOR("db") ", portLevelMtls: {80: {mode: STRICT}, 5432: {mode: STRICT}}")},
    {FIND_WORKLOAD_PORT, "", LUA(SERVER_AT("{number: 81}"), GUARD),
     LUA(FOR("web") ", match: [{ports: [{number: 81}]}]", GUARD)},
    {FIND_WORKLOAD_PORT, EDGE, EDGE_DENY(PORTS("'8443'")), EDGE_DENY(PORTS("'80', '8443'"))},
    {FIND_WORKLOAD_PORT, "", EDGE EDGE_DENY(PORTS("'8443'")), EDGE_DENY(PORTS("'8443'"))},
    {FIND_NO_EFFECT, EDGE, HTTP("r", AT_G, "{match: [{port: 8443}], " FORBID "}"),
     HTTP("r", AT_G, "{match: [{port: 8443}, {port: 80}], " FORBID "}")},
    {FIND_WORKLOAD_PORT, "", LUA(FOR("queue"), GUARD),
     LUA(FOR("queue") ", match: [{mode: CLIENT}]", GUARD)},
    {FIND_WORKLOAD_PORT, "", LIMIT(FOR("queue"), "interval: 1h"), LIMIT(FOR("db"), "interval: 1h")},
    {FIND_WORKLOAD_PORT, "", TOKENS(FOR("queue")),
     TOKENS(FOR("queue")) SERVICE("queue", "port: 81")},
    {FIND_HOST_NOT_SERVED, EDGE, HTTP("r", "hosts: [b.test], gateways: [g]", "{" ADMIN FORBID "}"),
     HTTP("r", "hosts: [b.test], gateways: [g]", "{" TO_WEB "}")},
    {FIND_UNKNOWN_CALLER, "", DENY(FOREIGNER), DENY(FOREIGNER) ALIAS("other.test")},
    {FIND_UNKNOWN_CALLER, "", POLICY("action: DENY, rules: [{" FOREIGNER "}]"),
     EDGE_DENY(FOREIGNER)},
    {FIND_NEVER_MATCHES, "", DENY("to: [{operation: {paths: [/a/.*]}}]"),
     DENY("to: [{operation: {paths: ['/.*', '/a.*', '/$metadata', '/a(1)', '/a:b', '/:f:/*', "
          "'/[id]', //a]}}]")},
    {FIND_NEVER_MATCHES, "", DENY(WHEN("request.headers[a]", "*bot*")),
     DENY(WHEN("request.headers[accept]", "*/*"))},
    {FIND_NEVER_MATCHES, "", DENY(WHEN("request.headers[\"a\"]", "1")),
     ALLOW(WHEN("request.headers[\"a\"]", "1"))},
    {FIND_NEVER_MATCHES, "", DENY(WHEN("request.headers[:path]", "a")),
     DENY(WHEN("request.headers[:path]", "/a"))},
    {FIND_WARNING, SERVED, PASSWORD(HOSTS("a.test")), PASSWORD(HOSTS("a.test")) CLOSED_WEB},
    {FIND_WARNING, SERVED, PASSWORD(""), PASSWORD(HOSTS("b.test"))},
    {FIND_WARNING, SERVED, PASSWORD(HOSTS("'*.test'")), EDGE_DENY(HOSTS("a.test"))},
    {FIND_WARNING, EDGE AT_EDGE("'*'", "host: web"), PASSWORD(HOSTS("'a.test:80'")),
     CLOSED_WEB PASSWORD("")},
    {FIND_WARNING, RESTRICTED, ROUTE("r", AT_G, "host: web"),
     ROUTE("r", AT_G, "host: web") CLOSED_WEB},
    {FIND_WARNING, RESTRICTED INNER, AT_M, AT_M AT_PORTS("own", "81")},
    {FIND_NO_EFFECT, API("HTTP") WILD TLS_TO("*.test", "SIMPLE"),
     TRAFFIC("e", "loadBalancer: {simple: RANDOM}"), TRAFFIC("e", "tls: {mode: DISABLE}")},
    {FIND_WARNING, "", WEB("{headers: {request: {remove: ['x-auth-*']}}, " TO_WEB "}"),
     WEB("{" TO_WEB "}")},
    {FIND_NEVER_MATCHES, "", WEB("{match: [{uri: {regex: ^/admin}}], " FORBID "}"),
     WEB("{match: [{uri: {regex: ^/admin.*}}], " FORBID "}")},
    {FIND_UNREACHABLE, "", WEB("{match: [{uri: {regex: /.*}}], " TO_WEB "}, {" ADMIN FORBID "}"),
     WEB("{match: [{uri: {regex: /a.*}}], " TO_WEB "}, {" ADMIN FORBID "}")},
    {FIND_WORKLOAD_PORT, "", TOKENS(FOR("queue")),
     TOKENS(FOR("queue"))
         POLICY(FOR("queue") ", rules: [{from: [{source: {requestPrincipals: ['*']}}]}]")},
    {FIND_UNKNOWN_HOST, "", TLS_TO("web.test", "ISTIO_MUTUAL"), TLS_TO("web.shop", "ISTIO_MUTUAL")},
    {FIND_UNKNOWN_HOST, "", TLS_TO("wbe.mesh", "ISTIO_MUTUAL"), TLS_TO("web.mesh", "ISTIO_MUTUAL")},
    {FIND_WARNING, "", LUA(FOR("web"), "local " GUARD), LUA(FOR("web"), "x = 1")},
    {FIND_NO_AUTHENTICATION, "", DENY(CLAIMS("values")), DENY(CLAIMS("values")) TOKENS(FOR("web"))},
    {FIND_NO_AUTHENTICATION, "", ALLOW(CLAIMS("notValues")), DENY(CLAIMS("notValues"))},
    {FIND_ANY_ADDRESS, CLOSED, ENTRY("e", "TCP", "resolution: NONE"),
     ENTRY("e", "TCP", "resolution: NONE, addresses: [0.0.0.0/0]")},
    {FIND_UNKNOWN_HOST, "", OUTSIDE(FORBID), OUTSIDE(FORBID) API("HTTP")},
    {FIND_UNKNOWN_HOST, "", OUTSIDE(FORBID), OUTSIDE(FORBID) WILD},
    {FIND_UNKNOWN_HOST, "", OUTSIDE(FORBID),
     HTTP("r", "hosts: [later.shop.svc.cluster.local]", "{" FORBID "}")},
    {FIND_UNKNOWN_HOST, "", ORIGINATE(""), ORIGINATE("") CLOSED},
    {FIND_UNKNOWN_HOST, WILD, ORIGINATE(""), TLS_TO("*.test", "SIMPLE")},
    {FIND_UNKNOWN_HOST, "", TLS_TO("*.test", "SIMPLE"), TLS_TO("*.test", "DISABLE")},
    {FIND_NO_EFFECT, API("HTTP"), TRAFFIC("d", "tls: {caCertificates: /a}"),
     TRAFFIC("d", "tls: {mode: DISABLE}")},
    {FIND_NO_EFFECT, API("HTTP"), TRAFFIC("d", AT_PORT("80")), TRAFFIC("d", AT_PORT("443"))},
    {FIND_NO_EFFECT, API("HTTP") TRAFFIC("z", "loadBalancer: {simple: RANDOM}"), ORIGINATE(""),
     TRAFFIC("d", "tls: {mode: DISABLE}")},
    {FIND_WARNING, "", HTTPS("h", "mode: SIMPLE, subjectAltNames: [b.test]"),
     HTTPS("h", MUTUAL ", subjectAltNames: [b.test]")},
    {FIND_WARNING, "", FRONTEND("433"), FRONTEND("443")},
    {FIND_GATEWAY_CONFLICT, HTTPS("z", "mode: SIMPLE"), HTTPS("h", MUTUAL),
     HTTPS("h", "mode: SIMPLE")},
    {FIND_UNKNOWN_HOST, API("HTTP"), BELOW(FORBID), BELOW(FORBID) WILD},
    {FIND_UNKNOWN_HOST, API("HTTP"), BELOW(FORBID), BELOW(FORBID) CLOSED},
    {FIND_UNKNOWN_HOST, API("HTTP"), BELOW(FORBID), BELOW(TO_WEB)},
    {FIND_VALUE, "", LOGIN("*"), LOGIN("remote-*")},
    {FIND_VALUE, "", LOGIN("x-*"), LOGIN("*-id")},
    {FIND_WARNING, "", MESH("tlsDefaults: {minProtocolVersion: TLSV1_3}"),
     MESH("tlsDefaults: {minProtocolVersion: TLSV1_2}")},
    {FIND_WARNING, "", ADMITS("All"), ADMITS("Selector")},
    {FIND_HOST_AVOIDS_POLICY, SITE, REFUSE("p", "hosts: [a.test]"),
     REFUSE("p", "hosts: [a.test, b.test]")},
    {FIND_HOST_AVOIDS_POLICY, SITE, REFUSE("p", "hosts: [a.test]"),
     REFUSE("p", "hosts: [a.test], notHosts: [b.test]")},
    {FIND_HOST_AVOIDS_POLICY, SITE, REFUSE("p", "hosts: [b.test]"),
     REFUSE("p", "notHosts: [b.test]")},
    {FIND_HOST_AVOIDS_POLICY, REFUSE("p", "hosts: [a.test]"), SITE,
     SITE REFUSE("q", "hosts: [b.test]")},
    {FIND_HOST_AVOIDS_POLICY, REFUSE("p", "hosts: [a.test]"), SITE, SITE REDIRECT_B},
    {FIND_HOST_AVOIDS_POLICY, REFUSE("p", "hosts: [a.test, b.test]"), SITE_AT("other"),
     SITE_AT("other") EDGE GATE("h", "edge", "HTTP", "b.test")},
};

/* ---- a server ---- */

struct server {
    struct docs docs;
    struct validate_index *index;
    enum restoration restores;
};

static void store(struct server *s, const char *text, int64_t created_ms)
{
    struct object_list list = {0};

    CHECK(documents_parse(str_from(text), STR("stored"), SYNTAX_AUTO, &s->docs.arena, &list,
                          &s->docs.findings) == 0);
    for (size_t i = 0; i < list.count; i++) {
        struct object *o = object_copy(list.items[i], &s->docs.arena);

        o->meta.created_ms = created_ms;
        validate_index_set(s->index, o, true);
    }
}

static void start(struct server *s, const char *stored)
{
    *s = (struct server){.index = validate_index_new(STR("cluster.local"))};
    findings_init(&s->docs.findings, &s->docs.arena);
    store(s, stored, 1000);
}

static void stop(struct server *s)
{
    validate_index_free(s->index);
    docs_done(&s->docs);
}

/* Return the code of the first error, or 0. All warnings that can be ignored are. */
static int send_change(struct server *s, const char *text, struct documents_how how,
                       const char *words)
{
    struct validate_scope scope = online;
    struct skipped_document *skipped = NULL;
    struct docs d = {0};
    bool has_words = !words;
    int code = 0;

    findings_init(&d.findings, &d.arena);
    d.findings.ignored = STR("WEFT2001,WEFT2003,WEFT2005,WEFT2103,WEFT2112,WEFT2202");
    how.skipped = &skipped;
    if (documents_read(str_from(text), STR("sent"), &how, &d.arena, &d.objects, &d.findings))
        docs_print(&d);
    scope.skipped = skipped;
    scope.restores = s->restores;
    validate_change(s->index, &d.objects, how.is_for_deletion ? d.objects.count : 0, &scope,
                    &d.findings);
    for (const struct finding *x = d.findings.first; x; x = x->next) {
        code = !code && x->severity == SEVERITY_ERROR ? (int)x->code : code;
        has_words = has_words || str_contains(x->detail, words);
    }
    CHECK(has_words && (code != 0) == (d.findings.errors > 0));
    docs_done(&d);
    return code;
}

static int apply(struct server *s, const char *text)
{
    return send_change(s, text, (struct documents_how){0}, NULL);
}

static int take_away(struct server *s, const char *text)
{
    return send_change(s, text, (struct documents_how){.is_for_deletion = true}, NULL);
}

static void count_one(void *arg, const struct object *o, const struct finding *x)
{
    (void)o, (void)x;
    ++*(size_t *)arg;
}

static bool has_problem(const struct server *s)
{
    size_t count = s->docs.findings.unsafe;

    validate_find_unsafe(s->index, &online, count_one, &count);
    return count > 0;
}

/* ---- the cases ---- */

#define OTHERS                                                                                     \
    NET("ServiceEntry", "o",                                                                       \
        "{hosts: [o.example], resolution: DNS, ports: [{number: 1, name: p}]}")                    \
    SEC("PeerAuthentication", "name: o", "{}")

/* Return what is wrong, or NULL. `code` is 0 for a document that must be accepted. */
static const char *judge(const char *stored, const char *sent, int code)
{
    const char *flaw = NULL;
    struct server s;

    start(&s, stored);
    if (apply(&s, sent) != code)
        flaw = code ? "it is not refused with its code" : "it is refused";
    store(&s, sent, 5000);
    if (!flaw && has_problem(&s) != (code != 0))
        flaw = code ? "it is no problem when it is stored" : "it is a problem when it is stored";
    if (!flaw && apply(&s, sent))
        flaw = "it is refused when it is sent again unchanged";
    s.restores = RESTORES_SOME;
    if (!flaw && apply(&s, sent))
        flaw = "a rollback cannot restore it";
    s.restores = RESTORES_NOTHING;
    if (!flaw && code && (apply(&s, OTHERS) || take_away(&s, sent)))
        flaw = "it holds up other changes, or its deletion";
    stop(&s);
    return flaw;
}

static size_t count_flaw(const char *stored, const char *sent, int code)
{
    const char *flaw = judge(stored, sent, code);

    if (flaw)
        print_error("%s:\n%s", flaw, sent);
    return flaw != NULL;
}

TEST_WITH_MODULES(an_unsafe_document_is_refused_and_a_stored_one_is_a_problem)
{
    size_t flaws = 0;

    for (const struct row *r = rows; r < rows + COUNT(rows); r++)
        flaws +=
            count_flaw(r->stored, r->unsafe, (int)r->code) + count_flaw(r->stored, r->harmless, 0);
    CHECK_INT(flaws, 0);
}

static const struct value {
    const char *part, *field, *negated, *key, *text;
} values[] = {
    {"from: [{source", "principals", "notPrincipals", "source.principal",
     "spiffe://cluster.local/ns/a/sa/b"},
    {"from: [{source", "principals", "notPrincipals", "source.principal", "shop"},
    {"from: [{source", "principals", "notPrincipals", "source.principal",
     "cluster.local/shop/sa/db"},
    {"from: [{source", "principals", "notPrincipals", "source.principal", "cluster.local/shop/*"},
    {"from: [{source", "principals", "notPrincipals", "source.principal", "cluster.local/ns/shop"},
    {"from: [{source", "namespaces", "notNamespaces", "source.namespace", "Shop"},
    {"from: [{source", "requestPrincipals", "notRequestPrincipals", "request.auth.principal",
     "ann"},
    {"to: [{operation", "paths", "notPaths", NULL, "admin/*"},
    {"to: [{operation", "paths", "notPaths", NULL, "/admin/*/delete"},
    {"to: [{operation", "paths", "notPaths", NULL, "/admin$"},
    {"to: [{operation", "paths", "notPaths", NULL, "/admin/:id"},
    {"to: [{operation", "hosts", "notHosts", NULL, ".a.test"},
    {"to: [{operation", "methods", "notMethods", NULL, "POST, DELETE"},
    {"to: [{operation", "hosts", "notHosts", NULL, "http://web"},
    {NULL, NULL, NULL, "connection.sni", "a.test:443"},
};

/* The annotation must not help. */
#define WITH_RULE                                                                                  \
    SEC("AuthorizationPolicy", SHOP("p") ", annotations: {weft/suppress: WEFT2005%s}",             \
        "{action: %s, rules: [{%s}]}")

static size_t count_flaws_of(const struct value *v, const char *action, bool is_negated,
                             bool is_dry, struct arena *a)
{
    const bool refuses =
        !is_dry && strcmp(action, "AUDIT") != 0 && (strcmp(action, "ALLOW") == 0) == is_negated;
    const char *const rules[] = {v->part ? arena_printf(a, "%s: {%s: ['%s']}}]", v->part,
                                                        is_negated ? v->negated : v->field, v->text)
                                               .p
                                         : NULL,
                                 v->key ? arena_printf(a, "when: [{key: %s, %s: ['%s']}]", v->key,
                                                       is_negated ? "notValues" : "values", v->text)
                                              .p
                                        : NULL};
    size_t flaws = 0;

    for (size_t i = 0; i < COUNT(rules); i++) {
        if (rules[i])
            flaws +=
                count_flaw(TOKENS(FOR("web")),
                           arena_printf(a, WITH_RULE, is_dry ? ", istio.io/dry-run: 'true'" : "",
                                        action, rules[i])
                               .p,
                           refuses ? FIND_NEVER_MATCHES : 0);
    }
    return flaws;
}

TEST(a_value_that_never_matches_is_refused_only_where_it_would_refuse)
{
    struct arena a = {0};
    size_t flaws = 0;

    for (const struct value *v = values; v < values + COUNT(values); v++) {
        for (int is_negated = 0; is_negated < 2; is_negated++) {
            flaws += count_flaws_of(v, "ALLOW", is_negated, false, &a) +
                     count_flaws_of(v, "DENY", is_negated, false, &a) +
                     count_flaws_of(v, "AUDIT", is_negated, false, &a) +
                     count_flaws_of(v, "DENY", is_negated, true, &a);
            if (!v->part || v->part[0] == 't') /* CUSTOM knows no callers */
                flaws += count_flaws_of(v, "CUSTOM, provider: {name: opa}", is_negated, false, &a);
        }
    }
    CHECK_INT(flaws, 0);
    arena_done(&a);
}

TEST(a_change_that_makes_another_document_unsafe_is_refused)
{
    static const struct {
        enum finding_code code;
        const char *older, *exposed, *change; /* without a change, `older` is deleted */
    } changes[] = {
        {FIND_NO_AUTHENTICATION, TOKENS(FOR("web")), DENY(CLAIMS("values")), NULL},
        {FIND_NO_AUTHENTICATION, TOKENS(FOR("web")), DENY(CLAIMS("values")), TOKENS(FOR("db"))},
        {FIND_UNKNOWN_HOST, API("HTTP"), ORIGINATE(""), NULL},
        {FIND_UNKNOWN_HOST, API("HTTP"), OUTSIDE(FORBID), NULL},
        {FIND_NO_EFFECT, TO_SUBSET, API("HTTP") IN_SUBSET, NULL},
        {FIND_WARNING, DELEGATE("directResponse: {status: 200}"), RESTRICTED DELEGATING,
         DELEGATE(TO_WEB)},
        {FIND_UNKNOWN_HOST, CLOSED, ORIGINATE(""), NULL},
        {FIND_ANY_ADDRESS, "", ENTRY("e", "TCP", "resolution: NONE"), CLOSED},
        {FIND_SELECTOR_CONFLICT, PEER("z", MODE("STRICT")), PEER("p", MODE("STRICT")),
         PEER("z", MODE("PERMISSIVE"))},
        {FIND_WARNING, CLOSED_WEB, SERVED PASSWORD(""), NULL},
        {FIND_WARNING, EDGE, PASSWORD(""), AT_EDGE("a.test", "host: web")},
    };

    for (size_t i = 0; i < COUNT(changes); i++) {
        const char *change = changes[i].change;
        struct server s;

        start(&s, changes[i].older);
        store(&s, changes[i].exposed, 5000);
        CHECK(!has_problem(&s));
        for (s.restores = RESTORES_NOTHING; s.restores <= RESTORES_ALL; s.restores++)
            CHECK_INT(change ? apply(&s, change) : take_away(&s, changes[i].older),
                      s.restores == RESTORES_ALL ? 0 : changes[i].code);
        s.restores = RESTORES_NOTHING;
        if (change) /* sending the other one along does not excuse it */
            CHECK(apply(&s, arena_printf(&s.docs.arena, "%s%s", change, changes[i].exposed).p));
        CHECK_INT(
            take_away(&s,
                      arena_printf(&s.docs.arena, "%s%s", changes[i].older, changes[i].exposed).p),
            0);
        stop(&s);
    }
}

TEST(a_stored_unsafe_document_is_refused_only_if_it_is_edited)
{
    struct server s;

    start(&s, DENY(PORTS("'81'")));
    CHECK_INT(send_change(&s, DENY(PORTS("'81'")) OTHERS, (struct documents_how){0}, "port 81"), 0);
    CHECK_INT(apply(&s, DENY(PORTS("'82'"))), FIND_WORKLOAD_PORT);
    CHECK_INT(apply(&s, DENY(PORTS("'81'")) LIMIT(FOR("web"), "route: a")), FIND_NO_TARGET);
    stop(&s);
}

#define FOREIGN(kind, spec) IN("example.com/v1", kind, SHOP("f"), "{" spec "}")
#define FILTER(name)                                                                               \
    IN("networking.istio.io/v1alpha3", "EnvoyFilter", SHOP("f"),                                   \
       "{configPatches: [{patch: {value: {name: " name "}}}]}")

TEST_WITH_MODULES(a_skipped_policy_is_refused_unless_its_kind_is_named)
{
    static const struct {
        const char *text, *loser; /* NULL: nothing loses it */
    } skips[] = {
        {FOREIGN("SecurityPolicy", "targetRefs: [{kind: HTTPRoute, name: r}]"), "HTTPRoute shop/r"},
        {FOREIGN("SecurityPolicy", "targetRef: {kind: Gateway, name: edge}"), "HTTPRoute shop/r"},
        {FOREIGN("SecurityPolicy", "targetSelectors: [{kind: HTTPRoute}]"), "HTTPRoute shop/r"},
        {FOREIGN("SecurityPolicy", "targetRefs: [{kind: Service, name: web}]"), "service shop/web"},
        {FOREIGN("NetworkPolicy", "podSelector: {matchLabels: {app: db}}"), "service shop/db"},
        {FILTER("envoy.filters.http.ext_authz"), "service shop/web"},
        {FILTER("envoy.filters.http.compressor"), NULL},
        {FOREIGN("SecurityPolicy", "targetRefs: [{kind: HTTPRoute, name: other}]"), NULL},
        {FOREIGN("Deployment", FOR("web")), NULL},
    };
    const struct documents_how all = {.skip_kinds = STR("all")},
                               deletion = {.skip_kinds = STR("all"), .is_for_deletion = true},
                               by_name = {
                                   .skip_kinds =
                                       STR("SecurityPolicy,NetworkPolicy,EnvoyFilter,Deployment")};
    struct server s;

    start(&s, SHARED("Same", "shop"));
    for (size_t i = 0; i < COUNT(skips); i++) {
        CHECK_INT(send_change(&s, skips[i].text, all, skips[i].loser),
                  skips[i].loser ? FIND_POLICY_SKIPPED : 0);
        CHECK_INT(send_change(&s, skips[i].text, by_name, skips[i].loser), 0);
        CHECK_INT(send_change(&s, skips[i].text, deletion, NULL), 0);
    }
    CHECK_INT(send_change(&s, SEC("PeerAuthenticaton", SHOP("p"), "{}"), all, "has no kind"),
              FIND_POLICY_SKIPPED);
    stop(&s);
}

/* Each port of the entry is examined with each subset. */
TEST(a_protection_that_takes_too_long_to_check_is_refused)
{
    struct server s;
    struct buf list;
    struct arena *a = &s.docs.arena;

    start(&s, "");
    buf_init(&list, SIZE_MAX);
    for (unsigned i = 0; i < 250; i++)
        buf_printf(&list, "{number: %u, name: p%u, protocol: TCP}, ", i + 1, i);
    store(&s,
          arena_printf(
              a, NET("ServiceEntry", "e", "{hosts: [api.test], resolution: DNS, ports: [%s]}"),
              buf_cstr(&list))
              .p,
          1000);
    buf_clear(&list);
    for (unsigned i = 0; i < 10; i++)
        buf_printf(&list, "{name: s%u}, ", i);
    for (int encrypts = 0; encrypts < 2; encrypts++)
        CHECK_INT(apply(&s, arena_printf(
                                a,
                                NET("DestinationRule", "d",
                                    "{host: api.test, subsets: [%s], trafficPolicy: {%s}}"),
                                buf_cstr(&list),
                                encrypts ? "tls: {mode: SIMPLE}" : "loadBalancer: {simple: RANDOM}")
                                .p),
                  encrypts ? FIND_LIMIT : 0);
    buf_done(&list);
    stop(&s);
}

/* Each rule is compared with each host and port of the entry. */
TEST(a_change_is_refused_if_the_other_documents_take_too_long_to_check)
{
    struct server s;
    struct buf hosts, ports;
    struct arena *a = &s.docs.arena;

    start(&s, "");
    buf_init(&hosts, SIZE_MAX);
    buf_init(&ports, SIZE_MAX);
    for (unsigned i = 0; i < 250; i++)
        buf_printf(&hosts, "h%u.test, ", i);
    for (unsigned i = 0; i < 250; i++)
        buf_printf(&ports, "{number: %u, name: p%u, protocol: HTTP}, ", i + 1, i);
    store(&s,
          arena_printf(a, NET("ServiceEntry", "e", "{hosts: [%s], resolution: DNS, ports: [%s]}"),
                       buf_cstr(&hosts), buf_cstr(&ports))
              .p,
          1000);
    for (unsigned i = 0; i < 800; i++) {
        if (i == 700)
            CHECK_INT(apply(&s, MESH("")), 0);
        store(&s,
              arena_printf(a,
                           NET("DestinationRule", "d%u",
                               "{host: h%u.test, trafficPolicy: {tls: {mode: SIMPLE}}}"),
                           i, i % 250)
                  .p,
              1000);
    }
    CHECK_INT(apply(&s, MESH("")), FIND_LIMIT);
    CHECK(has_problem(&s));
    CHECK_INT(take_away(&s, NET("DestinationRule", "d0", "{host: h0.test}")), 0);
    buf_done(&hosts);
    buf_done(&ports);
    stop(&s);
}

TEST(a_search_beyond_the_budget_is_counted)
{
    struct server s;
    struct world w;

    start(&s, "");
    world_init(&w, s.index, &online);
    CHECK(world_may_search(&w, 1) && w.omitted_searches == 0);
    CHECK(!world_may_search(&w, SIZE_MAX) && w.omitted_searches == 1);
    world_done(&w);
    stop(&s);
}

TEST(warnings_do_not_take_the_room_of_an_unsafe_finding)
{
    struct docs d = {0};

    findings_init(&d.findings, &d.arena);
    for (unsigned i = 0; i < LIMIT_FINDINGS + 1; i++)
        findings_add(&d.findings, FIND_WARNING, SEVERITY_WARNING, "idle");
    findings_add(&d.findings, FIND_NEVER_MATCHES, SEVERITY_UNSAFE, "open");
    CHECK_INT(d.findings.errors, 0);
    findings_refuse_unsafe(&d.findings);
    CHECK(d.findings.errors == 1 && d.findings.warnings == LIMIT_FINDINGS + 1);
    CHECK(d.findings.last->severity == SEVERITY_ERROR);
    docs_done(&d);
}
