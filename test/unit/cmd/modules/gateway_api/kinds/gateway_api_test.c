/* The documents of the Kubernetes Gateway API, each by itself: what is read, refused and warned of.
 */
#include "cmd/modules/gateway_api/kinds/gateway_api.h"
#include "mesh/document/ini_write.h"
#include "mesh/document/redact.h"
#include "mesh/kinds/kinds.h"
#include "mesh/os/file.h"
#include "test/unit/fixtures/doc_world.h"

#define API GWAPI_GROUP "/v1"

/* In each of these, the argument stands in line 9. */
#define CASE_LINE        9
#define GATEWAY_HEAD     "  gatewayClassName: istio\n"
#define ROUTE_HEAD       "  parentRefs: [{name: public}]\n"
#define LISTENER(text)   DOC(API, "Gateway", GATEWAY_HEAD "  listeners:\n  - {" text "}\n")
#define RULE_OF(k, text) DOC(API, k, ROUTE_HEAD "  rules:\n  - {" text "}\n")
#define GATEWAY(text)                                                                              \
    DOC(API, "Gateway", GATEWAY_HEAD "  listeners: [{name: a, " HTTPS_WITH("") "}]\n  " text "\n")
#define BESIDE_HTTP(text)                                                                          \
    DOC(API, "Gateway",                                                                            \
        GATEWAY_HEAD "  listeners: [{name: a, port: 80, protocol: HTTP},\n    {" text "}]\n")
#define ROUTE(text) DOC(API, "HTTPRoute", "  rules:\n  - {}\n  " text "\n")
#define GRANT(text) DOC(API, "ReferenceGrant", "  from:\n  - " ROUTES_OF_BANK "\n  " text "\n")
#define BACKEND_CHECK(text)                                                                        \
    DOC(API, "BackendTLSPolicy", "  targetRefs:\n  - {name: a}\n  validation: {" text "}\n")
#define TARGETS(text)                                                                              \
    DOC(API, "BackendTLSPolicy", "  validation:\n    {" BY_SYSTEM "}\n  targetRefs: [" text "]\n")
#define BY_SYSTEM    "hostname: a, wellKnownCACertificates: System"
#define RULE(text)   RULE_OF("HTTPRoute", text)
#define MATCH(text)  RULE("matches: [{" text "}]")
#define FILTER(text) RULE("filters: [" text "]")

#define ROUTES_OF_BANK   "{group: " GWAPI_GROUP ", kind: HTTPRoute, namespace: bank}"
#define HTTPS_WITH(text) "port: 443, protocol: HTTPS, tls: {" text "certificateRefs: [{name: c}]}"
#define HTTP(text)       LISTENER("name: a, port: 80, protocol: HTTP, " text)
#define HTTPS_TLS(text)  LISTENER("name: a, port: 443, protocol: HTTPS, tls: {" text "}")
#define FRONTEND(text)   GATEWAY("tls: {frontend: {default: {validation: {" text "}}}}")
#define MODE(word)       "options: {" GWAPI_TERMINATE_MODE ": " word "}, "
#define REDIRECT(text)   "{type: RequestRedirect, requestRedirect: {" text "}}"
#define REWRITE(text)    "{type: URLRewrite, urlRewrite: {" text "}}"
#define EDITS(text)      "{type: RequestHeaderModifier, requestHeaderModifier: {" text "}}"
#define MIRROR(text)     "{type: RequestMirror, requestMirror: {backendRef: " WEB ", " text "}}"
#define CORS(text)       "{type: CORS, cors: {" text "}}"
#define NEW_PREFIX       "path: {type: ReplacePrefixMatch, replacePrefixMatch: /b}"
#define WEB              "{name: web, port: 80}"

struct row {
    const char *text;
    enum finding_code code;
    const char *words;
};

/* Every finding stands at the file and line of the case, and one of them is the expected one. */
static bool has_finding(const struct row *r, enum severity severity)
{
    bool found = false, is_placed = true;
    struct docs d;

    docs_parse(&d, str_from(r->text), SYNTAX_YAML);
    for (const struct finding *x = d.findings.first; x; x = x->next) {
        is_placed = is_placed && x->line == CASE_LINE && str_eq(x->file, STR("t.yaml"));
        found = found || (x->code == r->code && x->severity == severity &&
                          str_find(x->detail, str_from(r->words), &(size_t){0}));
    }
    found = found && is_placed && d.objects.count == (severity == SEVERITY_ERROR ? 0 : 1);
    if (!found) {
        print_error("expected \"%s\" of\n%s", r->words, r->text);
        docs_print(&d);
    }
    docs_done(&d);
    return found;
}

static void check_rows(const struct row *rows, size_t count, enum severity severity)
{
    size_t wrong = 0;

    for (size_t i = 0; i < count; i++)
        wrong += !has_finding(&rows[i], severity);
    CHECK_INT(wrong, 0);
}

/* ---- refusals ---- */

TEST(gateways_that_cannot_work_are_refused_at_their_line)
{
    static const struct row rows[] = {
        {LISTENER("name: a, port: 53, protocol: UDP"), FIND_UNSUPPORTED, "TCP only"},
        {LISTENER("name: a, port: 15008, protocol: HBONE"), FIND_UNSUPPORTED, "waypoint"},
        {LISTENER("name: a, port: 80, protocol: QUIC"), FIND_VALUE, "QUIC"},
        {LISTENER("name: a, protocol: HTTP"), FIND_REQUIRED, "port"},
        {LISTENER("name: a, port: 443, protocol: HTTPS"), FIND_REQUIRED, "needs tls"},
        {LISTENER("name: a, port: 1, protocol: TCP, hostname: a.b"), FIND_VALUE, "no host name"},
        {HTTP("hostname: '*'"), FIND_VALUE, "leave it out"},
        {HTTP("hostname: a.*.com"), FIND_VALUE, "a.*.com"},
        {HTTP("hostnames: [a.com]"), FIND_UNKNOWN_FIELD, "hostnames"},
        {HTTP("tls: {certificateRefs: [{name: c}]}"), FIND_VALUE, "HTTPS or TLS"},
        {HTTP("allowedRoutes: {kinds: [{kind: UDPRoute}]}"), FIND_UNSUPPORTED, "UDPRoute"},
        {HTTP("allowedRoutes: {kinds: [{group: a.io, kind: HTTPRoute}]}"), FIND_UNSUPPORTED,
         "a.io"},
        {HTTP("allowedRoutes: {namespaces: {from: Selector}}"), FIND_REQUIRED, "a selector"},
        {HTTP("allowedRoutes: {namespaces: {from: Selector, selector: "
              "{matchExpressions: [{key: a, operator: NotIn}]}}}"),
         FIND_VALUE, "need values"},
        {BESIDE_HTTP("name: a, port: 81, protocol: HTTP"), FIND_VALUE, "named \"a\""},
        {BESIDE_HTTP("name: b, port: 80, protocol: HTTP"), FIND_VALUE, "same port and hostname"},
        {BESIDE_HTTP("name: b, port: 80, protocol: TCP"), FIND_VALUE, "another protocol"},
        {GATEWAY("allowedListeners: {namespaces: {from: All}}"), FIND_UNSUPPORTED, "ListenerSet"},
        {GATEWAY("defaultScope: All"), FIND_UNSUPPORTED, "parentRefs"},
        {GATEWAY("addresses: [{value: 10.0.0.1}, {value: 10.0.0.2}]"), FIND_UNSUPPORTED, "several"},
        {GATEWAY("addresses: [{type: Hostname, value: a.com}]"), FIND_UNSUPPORTED, "IPAddress"},
        {GATEWAY("addresses: [{value: a.com}]"), FIND_VALUE, "a.com"},
    };

    check_rows(rows, COUNT(rows), SEVERITY_ERROR);
}

TEST(tls_that_cannot_work_is_refused_at_its_line)
{
    static const struct row rows[] = {
        {HTTPS_TLS(""), FIND_REQUIRED, "needs certificateRefs"},
        {HTTPS_TLS("certificateRefs: []"), FIND_REQUIRED, "needs certificateRefs"},
        {HTTPS_TLS("mode: Passthrough"), FIND_VALUE, "protocol TLS"},
        {HTTPS_TLS("certificateRefs: [{kind: Vault, name: c}]"), FIND_UNSUPPORTED, "Vault"},
        {HTTPS_TLS("certificateRefs: [{group: a.io, name: c}]"), FIND_UNSUPPORTED, "a.io"},
        {LISTENER("name: a, " HTTPS_WITH("options: {a.io/b: c}, ")), FIND_UNSUPPORTED, "a.io/b"},
        {LISTENER("name: a, " HTTPS_WITH(MODE("mutual"))), FIND_VALUE, "not a mode"},
        {LISTENER("name: a, " HTTPS_WITH(MODE("ISTIO_MUTUAL"))), FIND_ONEOF, "mesh's certificates"},
        {LISTENER("name: a, port: 1, protocol: TLS, tls: {" MODE("MUTUAL") "mode: Passthrough}"),
         FIND_ONEOF, "mode Terminate"},
        {LISTENER("name: a, " HTTPS_WITH(
             MODE("SIMPLE"))) "  tls: {frontend: {default: "
                              "{validation: {caCertificateRefs: [{name: a}]}}}}\n",
         FIND_ONEOF, "demands client certificates"},
        {BACKEND_CHECK("hostname: a"), FIND_ONEOF, "either caCertificateRefs"},
        {BACKEND_CHECK(BY_SYSTEM ", caCertificateRefs: [{name: a}]"), FIND_ONEOF, "either"},
        {BACKEND_CHECK("wellKnownCACertificates: System, hostname: '*.a'"), FIND_VALUE, "one host"},
        {BACKEND_CHECK(BY_SYSTEM ", subjectAltNames: [{type: URI}]"), FIND_REQUIRED, "needs uri"},
        {BACKEND_CHECK(BY_SYSTEM ", subjectAltNames: [{type: URI, uri: 'a://b *'}]"), FIND_VALUE,
         "not a URI"},
        {GATEWAY("tls: {frontend: {default: {}, perPort: [{port: 443, tls: {}}, "
                 "{port: 443, tls: {}}]}}"),
         FIND_VALUE, "twice"},
        {FRONTEND(""), FIND_REQUIRED, "caCertificateRefs"},
        {FRONTEND("caCertificateRefs: [{name: a}], mode: AllowInsecureFallback"), FIND_UNSUPPORTED,
         "OPTIONAL_MUTUAL"},
        {FRONTEND("caCertificateRefs: [{name: a}, {name: b}]"), FIND_UNSUPPORTED, "several"},
        {FRONTEND("caCertificateRefs: [{name: a, namespace: bank}]"), FIND_UNSUPPORTED,
         "another namespace"},
    };

    check_rows(rows, COUNT(rows), SEVERITY_ERROR);
}

TEST(references_that_cannot_work_are_refused_at_their_line)
{
    static const struct row rows[] = {
        {ROUTE("parentRefs: [{kind: ServiceEntry, name: a}]"), FIND_VALUE, "networking.istio.io"},
        {TARGETS("{kind: Gateway, name: a}"), FIND_UNSUPPORTED, "use a Service"},
        {TARGETS("{name: a}, {name: a}"), FIND_VALUE, "given twice"},
        {ROUTE("parentRefs: [{kind: ListenerSet, name: a}]"), FIND_UNSUPPORTED, "ListenerSet"},
        {ROUTE("parentRefs: [{group: networking.istio.io, name: a}]"), FIND_UNSUPPORTED, "parent"},
        {ROUTE("parentRefs: [{kind: Service, name: a}]"), FIND_VALUE, "group: \"\""},
        {ROUTE("parentRefs: [{group: '', kind: Service, name: a, sectionName: b}]"),
         FIND_UNSUPPORTED, "use port"},
        {ROUTE("parentRefs: [{name: a}, {name: a}]"), FIND_VALUE, "twice"},
        {ROUTE("useDefaultGateways: All") ROUTE_HEAD, FIND_UNSUPPORTED, "parentRefs"},
        {ROUTE("hostnames: [a.com:80]") ROUTE_HEAD, FIND_VALUE, "a.com:80"},
        {RULE("backendRefs: [{name: web}]"), FIND_REQUIRED, "port"},
        {RULE("backendRefs: [{name: web.bank, port: 80}]"), FIND_VALUE, "web.bank"},
        {RULE("backendRefs: [{kind: Bucket, name: a, port: 80}]"), FIND_UNSUPPORTED, "Bucket"},
        {RULE("backendRefs: [{group: networking.istio.io, kind: Hostname, name: a.com, port: 80, "
              "namespace: bank}]"),
         FIND_VALUE, "no namespace"},
        {RULE_OF("TCPRoute", "name: a"), FIND_REQUIRED, "backendRefs"},
        {RULE_OF("TLSRoute", "backendRefs: [" WEB "], matches: []"), FIND_UNKNOWN_FIELD, "matches"},
        {GRANT("to: [{kind: Service, names: [a]}]"), FIND_UNKNOWN_FIELD, "names"},
        /* An empty name must not come to mean every service. */
        {GRANT("to: [{kind: Service, name: ''}]"), FIND_VALUE, "name"},
    };

    check_rows(rows, COUNT(rows), SEVERITY_ERROR);
}

TEST(rules_that_cannot_work_are_refused_at_their_line)
{
    static const struct row rows[] = {
        {MATCH("path: {value: api}"), FIND_VALUE, "begin with '/'"},
        {MATCH("path: {value: /a/../b}"), FIND_VALUE, "segments"},
        {MATCH("path: {value: /a%2Fb}"), FIND_VALUE, "segments"},
        {MATCH("path: {value: /a%2}"), FIND_VALUE, "%XX"},
        {MATCH("path: {type: Exact, value: '/a?b'}"), FIND_VALUE, "%XX"},
        {MATCH("path: {type: RegularExpression, value: '/('}"), FIND_VALUE, "value: "},
        {MATCH("headers: [{type: RegularExpression, name: a, value: '('}]"), FIND_VALUE, "value: "},
        {MATCH("headers: [{name: a, value: b}, {name: a, value: c}]"), FIND_VALUE, "twice"},
        {MATCH("queryParams: [{name: a, value: b}, {name: a, value: c}]"), FIND_VALUE, "twice"},
        {MATCH("method: FETCH"), FIND_VALUE, "FETCH"},
        {RULE_OF("GRPCRoute", "matches: [{method: {}}]"), FIND_REQUIRED, "service or method"},
        {RULE_OF("GRPCRoute", "matches: [{method: {method: a/b}}]"), FIND_VALUE, "a/b"},
        {RULE_OF("GRPCRoute", "timeouts: {request: 1s}"), FIND_UNKNOWN_FIELD, "timeouts"},
        {RULE("sessionPersistence: {type: Cookie}"), FIND_UNSUPPORTED, "consistentHash"},
        {RULE("timeouts: {request: soon}"), FIND_VALUE, "request"},
        {RULE("timeouts: {request: 1.5s}"), FIND_VALUE, "1s500ms"},
        {RULE("timeouts: {request: 1s, backendRequest: 2s}"), FIND_VALUE, "longer than request"},
        {RULE("retry: {codes: [599]}"), FIND_VALUE, "599"},
    };

    check_rows(rows, COUNT(rows), SEVERITY_ERROR);
}

TEST(filters_that_cannot_work_are_refused_at_their_line)
{
    static const struct row rows[] = {
        {FILTER("{type: ExtensionRef, extensionRef: {name: a}}"), FIND_UNSUPPORTED, "RateLimit"},
        {FILTER("{type: ExternalAuth}"), FIND_UNSUPPORTED, "CUSTOM"},
        {FILTER("{type: URLRewrite}"), FIND_REQUIRED, "urlRewrite"},
        {FILTER("{type: CORS, cors: {}, urlRewrite: {}}"), FIND_ONEOF, "does not belong"},
        {FILTER(EDITS("") ", " EDITS("")), FIND_VALUE, "twice"},
        {FILTER(EDITS("set: [{name: a, value: '%NOTHING%'}]")), FIND_NOT_YET, "NOTHING"},
        {FILTER(EDITS("remove: [host]")), FIND_VALUE, "host"},
        {FILTER(EDITS("remove: [a, a]")), FIND_VALUE, "twice"},
        {FILTER(EDITS("set: [{name: Host, value: a.b}]") ", " REWRITE("hostname: c.d")), FIND_ONEOF,
         "Host is set twice"},
        {FILTER(REDIRECT("") ", " REWRITE("")), FIND_ONEOF, "no URLRewrite"},
        {FILTER(REDIRECT("statusCode: 304")), FIND_VALUE, "statusCode"},
        {FILTER(REWRITE("path: {type: ReplaceFullPath, replaceFullPath: a}")), FIND_VALUE,
         "not a path"},
        {FILTER(REWRITE("path: {type: ReplaceFullPath, replacePrefixMatch: /a}")), FIND_VALUE,
         "needs replaceFullPath"},
        {FILTER(MIRROR("fraction: {numerator: 101}")), FIND_VALUE, "fraction"},
        {FILTER(MIRROR("percent: 1, fraction: {numerator: 1}")), FIND_ONEOF, "percent"},
        {FILTER(CORS("allowOrigins: [example.com]")), FIND_VALUE, "not an origin"},
        {FILTER(CORS("allowMethods: [GET, '*']")), FIND_VALUE, "stand alone"},
        {RULE("filters: [" REDIRECT("") "], backendRefs: [" WEB "]"), FIND_ONEOF, "no backendRefs"},
        {RULE("filters: [" REWRITE(NEW_PREFIX) "], matches: [{}, {}]"), FIND_VALUE, "exactly one"},
        {RULE("filters: [" REDIRECT(NEW_PREFIX) "], matches: [{path: {type: Exact}}]"), FIND_VALUE,
         "PathPrefix"},
        {RULE("backendRefs: [{name: web, port: 80, filters: [" REWRITE("") "]}]"), FIND_UNSUPPORTED,
         "only edit headers"},
        {RULE_OF("GRPCRoute", "filters: [{type: URLRewrite}]"), FIND_VALUE, "URLRewrite"},
    };

    check_rows(rows, COUNT(rows), SEVERITY_ERROR);
}

TEST(other_kinds_and_classes_are_refused_by_name)
{
    CHECK_REFUSED(DOC(API, "UDPRoute", ""), FIND_UNSUPPORTED, 2, "TCP only");
    CHECK_REFUSED(DOC(API, "ListenerSet", ""), FIND_UNSUPPORTED, 2, "into the Gateway");
    CHECK_REFUSED(DOC("gateway.networking.x-k8s.io/v1alpha1", "XMesh", ""), FIND_UNSUPPORTED, 2,
                  "XMesh");
    CHECK_REFUSED(DOC(GWAPI_GROUP "/v2", "Gateway", ""), FIND_ENVELOPE, 1, "is not in");
#define OF_CLASS(name)                                                                             \
    DOC(API, "Gateway",                                                                            \
        "  gatewayClassName: " name "\n  listeners: [{name: a, port: 80, protocol: HTTP}]\n")
    CHECK_REFUSED(OF_CLASS("istio-waypoint"), FIND_UNSUPPORTED, 7, "work of a waypoint");
    CHECK_REFUSED(OF_CLASS("istio-east-west"), FIND_UNSUPPORTED, 7, "MeshNetworks");
    CHECK_REFUSED(OF_CLASS("istio-remote"), FIND_UNSUPPORTED, 7, "MeshNetworks");
    CHECK_TAKEN(OF_CLASS("any-other"));
}

TEST(what_has_no_effect_is_stored_with_a_warning)
{
    static const struct row rows[] = {
        {GATEWAY("infrastructure: {parametersRef: {kind: ConfigMap, name: a}}"), FIND_WARNING,
         "parametersRef has no effect"},
        {DOC(API, "GatewayClass",
             "  controllerName: a.io/b\n  description: c\n  parametersRef: {kind: D, name: e}\n"),
         FIND_WARNING, "parametersRef has no effect"},
        {GATEWAY("infrastructure: {labels: {a: b}}"), FIND_WARNING, "deploys nothing"},
        {GATEWAY("infrastructure: {annotations: {a: b}}"), FIND_WARNING, "deploys nothing"},
        {GATEWAY("tls: {frontend: {default: {}, perPort: [{port: 1, tls: {}}]}}"), FIND_WARNING,
         "port 1 has no HTTPS"},
        {HTTP("allowedRoutes: {namespaces: {selector: {}}}"), FIND_WARNING, "from: Selector"},
        {LISTENER("name: a, port: 1, protocol: TLS, tls: {mode: Passthrough, certificateRefs: "
                  "[{name: c}]}"),
         FIND_WARNING, "does not end TLS"},
        {ROUTE("hostnames: [a.com]") "  parentRefs: [{group: '', kind: Service, name: a}]\n",
         FIND_WARNING, "hostnames have no effect"},
        {MATCH("headers: [{name: a, value: b}, {name: A, value: c}]"), FIND_WARNING,
         "another case"},
        {FILTER(REDIRECT("") ", " MIRROR("percent: 1")), FIND_WARNING, "forwards no request"},
        {GRANT("to: [{group: '', kind: ConfigMap}]"), FIND_WARNING, "only a Service"},
    };

    check_rows(rows, COUNT(rows), SEVERITY_WARNING);
}

TEST(an_annotation_of_istios_gateway_is_reported_on_the_other_one)
{
    static const struct row row = {
        "apiVersion: " API "\nkind: Gateway\nspec:\n" GATEWAY_HEAD
        "  listeners: [{name: a, port: 80, protocol: HTTP}]\n"
        "metadata:\n  name: a\n  annotations:\n    weft/error-page-404: gone\n",
        FIND_ANNOTATION, "only on a Gateway of networking.istio.io"};

    check_rows(&row, 1, SEVERITY_WARNING);
}

/* ---- what is read ---- */

TEST(a_route_gets_the_defaults_of_kubernetes_and_its_status_is_ignored)
{
    static const char text[] =
        RULE("matches: [{method: GET}], backendRefs: [" WEB
             "]") "  - {filters: [" REDIRECT("") "]}\n"
                                                 "status: {parents: [{controllerName: a}]}\n";
    const struct gwapi_route *r;
    struct docs d;

    docs_parse(&d, STR(text), SYNTAX_YAML);
    CHECK(!d.findings.first);
    r = d.objects.items[0]->spec;
    CHECK_STR(r->parents[0].group, GWAPI_GROUP);
    CHECK_STR(r->parents[0].kind, "Gateway");
    CHECK_INT(r->rules[0].matches[0].path.type, GWAPI_PREFIX);
    CHECK_STR(r->rules[0].matches[0].path.value, "/");
    CHECK_STR(r->rules[0].backends[0].kind, "Service");
    CHECK_INT(r->rules[0].backends[0].weight, 1);
    CHECK_INT(r->rules[1].filters[0].redirect->status, 302);
    CHECK(!node_get(encode_object(d.objects.items[0], &d.arena), STR("status")));
    docs_done(&d);
}

/* Is each value of `written` also in `stored`? */
static bool is_kept(const struct node *written, const struct node *stored)
{
    const struct node *element = stored ? stored->first : NULL;

    if (!stored || !str_eq(written->text, stored->text))
        return false;
    for (const struct node *n = written->first; n; n = n->next) {
        if (!is_kept(n, written->kind == NODE_MAP ? node_get(stored, n->key) : element))
            return false;
        element = element ? element->next : NULL;
    }
    return true;
}

static void check_comes_back(const struct object *o, enum syntax syntax, struct arena *a)
{
    struct node *once = encode_object(o, a);
    struct docs again;
    struct buf text;

    buf_init(&text, 1u << 20);
    if (syntax == SYNTAX_INI)
        CHECK(ini_write_document(once, &text));
    else
        json_write(once, 0, &text);
    docs_parse(&again, buf_str(&text), syntax);
    CHECK_INT(again.objects.count, 1);
    CHECK(again.objects.items[0]->meta.kind == o->meta.kind);
    CHECK(node_eq(once, encode_object(again.objects.items[0], a)));
    docs_done(&again);
    buf_done(&text);
}

TEST(all_six_kinds_come_back_from_json_and_ini)
{
    struct docs d;
    struct buf text;
    struct err err;

    buf_init(&text, 1u << 20);
    CHECK_INT(file_read("test/corpus/decode/gateway-api.yaml", &text, &err), 0);
    docs_parse(&d, buf_str(&text), SYNTAX_YAML);
    CHECK_INT(d.objects.count, 7); /* with a Namespace */
    for (size_t i = 0; i < d.objects.count; i++) {
        check_comes_back(d.objects.items[i], SYNTAX_JSON, &d.arena);
        check_comes_back(d.objects.items[i], SYNTAX_INI, &d.arena);
    }
    docs_done(&d);
    buf_done(&text);
}

/* Kubernetes needs these values, or would read something else without them. */
TEST(empty_groups_zeros_and_whole_units_are_written_back)
{
    static const char *const texts[] = {
        ROUTE("parentRefs: [{group: '', kind: Service, name: a}]"),
        GRANT("to: [{group: '', kind: Service}]"),
        GRANT("- {group: gateway.networking.k8s.io, kind: Gateway, namespace: a}\n"
              "  to: [{group: '', kind: Secret}]"),
        HTTP("hostname: a.com"),
        RULE("timeouts: {request: 1s500ms, backendRequest: 0s}, retry: {attempts: 0}"),
        RULE("backendRefs: [{name: web, port: 80, weight: 0}]"),
        FILTER(MIRROR("fraction: {numerator: 0}") ", " MIRROR("percent: 0") ", " EDITS("")),
        FILTER(REWRITE("path: {type: ReplacePrefixMatch, replacePrefixMatch: ''}")),
    };

    for (size_t i = 0; i < COUNT(texts); i++) {
        struct node_document *written;
        struct docs d;

        docs_parse(&d, str_from(texts[i]), SYNTAX_YAML);
        CHECK_INT(d.objects.count, 1);
        CHECK_INT(yaml_parse(str_from(texts[i]), STR("t.yaml"), &d.arena, &written, &d.findings),
                  0);
        if (!is_kept(written->root, encode_object(d.objects.items[0], &d.arena)))
            fail_msg("a value is lost of\n%s", texts[i]);
        docs_done(&d);
    }
}

TEST(a_selector_tests_the_labels_and_the_name_of_a_namespace)
{
#define SELECTOR(text) HTTP("allowedRoutes: {namespaces: {from: Selector, selector: {" text "}}}")
#define TESTS(text)    SELECTOR("matchExpressions: [{key: team, operator: " text "}]")
    static const struct {
        const char *text;
        bool takes_labelled, takes_bare, uses_team;
    } rows[] = {
        {SELECTOR(""), true, true, false},
        {SELECTOR("matchLabels: {team: a}"), true, false, true},
        {SELECTOR("matchLabels: {team: ''}"), false, false, true},
        {SELECTOR("matchLabels: {kubernetes.io/metadata.name: bare}"), false, true, false},
        {TESTS("In, values: [b, a]"), true, false, true},
        {TESTS("NotIn, values: [a]"), false, true, true},
        {TESTS("Exists"), true, false, true},
        {TESTS("DoesNotExist"), false, true, true},
    };
    /* A label cannot give a namespace the name of another. */
    struct label items[] = {{STR("team"), STR("a")},
                            {STR("kubernetes.io/metadata.name"), STR("bare")}};
    const struct labels labels = {.items = items, .count = COUNT(items)};

    for (size_t i = 0; i < COUNT(rows); i++) {
        const struct gwapi_gateway *g;
        const struct gwapi_selector *s;
        struct docs d;

        docs_parse(&d, str_from(rows[i].text), SYNTAX_YAML);
        CHECK_INT(d.objects.count, 1);
        g = d.objects.items[0]->spec;
        s = g->listeners[0].allowed.namespaces.selector;
        CHECK_INT(gwapi_selector_matches(s, STR("labelled"), &labels), rows[i].takes_labelled);
        CHECK_INT(gwapi_selector_matches(s, STR("bare"), NULL), rows[i].takes_bare);
        CHECK_INT(gwapi_selector_uses(s, STR("team")), rows[i].uses_team);
        docs_done(&d);
    }
}

TEST(another_namespace_reads_the_names_of_a_route_but_not_its_values)
{
    struct node *root;
    struct docs d;
    struct buf b;

    docs_parse(&d, STR(FILTER(EDITS("set: [{name: a, value: hidden}]")) "  hostnames: [a.com]\n"),
               SYNTAX_YAML);
    root = encode_object(d.objects.items[0], &d.arena);
    CHECK(redact_document(root, REDACT_FOR_OTHERS));
    buf_init(&b, 4096);
    json_write(root, 0, &b);
    CHECK(str_find(buf_str(&b), STR("a.com"), &(size_t){0}));
    CHECK(!str_find(buf_str(&b), STR("hidden"), &(size_t){0}));
    buf_done(&b);
    docs_done(&d);
}

/* ---- two kinds named Gateway ---- */

static enum kind_id kind_of_text(const char *text)
{
    enum kind_id id;
    struct docs d;

    docs_parse(&d, str_from(text), text[0] == '[' ? SYNTAX_INI : SYNTAX_YAML);
    docs_print(&d);
    CHECK_INT(d.objects.count, 1);
    id = d.objects.items[0]->meta.kind->id;
    docs_done(&d);
    return id;
}

#define ISTIO_GATEWAY                                                                              \
    GW("  selector: {a: b}\n"                                                                      \
       "  servers: [{port: {number: 80, name: http, protocol: HTTP}, hosts: [a.com]}]\n")
#define INI_SPEC "gatewayClassName = istio\n[.listeners]\nname = a\nport = 80\nprotocol = HTTP\n"

TEST(the_api_version_chooses_between_the_two_gateways)
{
    CHECK_INT(kind_of_text(ISTIO_GATEWAY), KIND_GATEWAY);
    CHECK_INT(kind_of_text(HTTP("hostname: a.com")), KIND_KUBERNETES_GATEWAY);
    CHECK_INT(kind_of_text("[KubernetesGateway a]\n" INI_SPEC), KIND_KUBERNETES_GATEWAY);
    CHECK_INT(kind_of_text("[Gateway a]\napiVersion = " API "\n" INI_SPEC),
              KIND_KUBERNETES_GATEWAY);
    CHECK_INT(kind_find_any(STR("gateway"))->id, KIND_GATEWAY);
    CHECK_INT(kind_find_any(STR("gateways"))->id, KIND_GATEWAY);
    CHECK_INT(kind_find_any(STR("gw"))->id, KIND_GATEWAY);
    CHECK_INT(kind_find_any(STR("gtw"))->id, KIND_KUBERNETES_GATEWAY);
}

TEST(skip_kinds_still_skips_them_and_says_that_they_are_supported)
{
    static const char text[] = ISTIO_GATEWAY "---\n" HTTP("hostname: a.com") "---\n" RULE("");
    static const struct {
        const char *kinds;
        size_t skipped;
    } rows[] = {{"", 0},        {"Deployment", 0},        {"httproute", 1},
                {"Gateway", 1}, {"KubernetesGateway", 1}, {"Gateway,HTTPRoute", 2},
                {"all", 2}};

    for (size_t i = 0; i < COUNT(rows); i++) {
        const struct documents_how how = {.skip_kinds = str_from(rows[i].kinds)};
        struct docs d = {0};

        arena_init(&d.arena);
        findings_init(&d.findings, &d.arena);
        CHECK_INT(documents_read(STR(text), STR("t.yaml"), &how, &d.arena, &d.objects, &d.findings),
                  0);
        CHECK_INT(d.objects.count, 3 - rows[i].skipped);
        CHECK_INT(d.objects.items[0]->meta.kind->id, KIND_GATEWAY);
        CHECK_INT(d.findings.warnings, rows[i].skipped);
        for (const struct finding *x = d.findings.first; x; x = x->next)
            CHECK(str_starts(x->hint, STR("weft now supports this kind")));
        docs_done(&d);
    }
}
