#include "cmd/modules/gateway_api/derive/derive.h"

#include "mesh/base/random.h"
#include "mesh/kinds/virtual_service.h"
#include "test/unit/fixtures/derive_world.h"

struct row {
    const char *documents, *pieces;
};

/* All derived documents. Each is checked as if a user had written it. */
static struct str text_of(const struct derivation *d, struct arena *a)
{
    const struct object_list list = derivation_documents(d);
    struct str text = STR("");

    for (size_t i = 0; i < list.count; i++) {
        const struct node *root = encode_object(list.items[i], a);
        struct docs again;
        struct buf b;

        buf_init(&b, 1u << 20);
        json_write(root, 0, &b);
        derived_parse(&again, arena_printf(a, "%.*s", STR_ARG(buf_str(&b))).p);
        docs_done(&again);
        buf_done(&b);
        CHECK(derive_is_reserved(list.items[i]->meta.name));
        text = arena_printf(a, "%.*s%.*s", STR_ARG(text), STR_ARG(derived_brief(root, a)));
    }
    return text;
}

static void check_rows(const struct row *rows, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        struct derived x;

        derived_init(&x, rows[i].documents);
        check_pieces(i, text_of(x.d, &x.docs.arena), rows[i].pieces);
        derived_done(&x);
    }
}

#define RULES_OF(kind, rules) EDGE(OPEN_HTTP) ROUTE_OF(kind, "shop", "r", AT_EDGE, rules)
#define RULES(rules)          RULES_OF("HTTPRoute", rules)
#define MATCH(match)          "{matches: [{" match "}], " TO_WEB "},"
#define FILTER(filter)        "{matches: [{path: {value: /a}}], filters: [{" filter "}], " TO_WEB "}"
#define REDIRECT(to)                                                                               \
    "{matches: [{path: {value: /a}}], filters: [{type: RequestRedirect, requestRedirect: {" to     \
    "}}]}"
#define FRONTEND "tls: {frontend: {default: {validation: {caCertificateRefs: [{name: ca}]}}}}, "

TEST(a_listener_becomes_a_gateway_for_its_own_namespace)
{
    static const struct row rows[] = {
        {EDGE(OPEN_HTTP), "namespace:infra|weft/gateway-scope:namespace|number:80|./*|!bind"},
        {EDGE(OPEN_HTTP), "gateway.networking.k8s.io/gateway-name:edge|!VirtualService"},
        {EDGE_WITH("addresses: [{value: 10.0.0.1}], ", OPEN_HTTP), "bind:10.0.0.1"},
        {EDGE_WITH("addresses: [{type: IPAddress}], ", OPEN_HTTP), "number:80|!bind"},
        {EDGE(LISTENER("s", "443", "HTTPS", WITH_CERT)), "mode:SIMPLE|credentialName:cert"},
        {EDGE(LISTENER("s", "443", "HTTPS", "tls: {certificateRefs: [{name: a}, {name: b}]}")),
         "credentialNames:[a,b]"},
        {EDGE(LISTENER("s", "443", "HTTPS",
                       "tls: {options: {gateway.istio.io/tls-terminate-mode: ISTIO_MUTUAL}}")),
         "mode:ISTIO_MUTUAL"},
        {EDGE_WITH(FRONTEND, LISTENER("s", "443", "HTTPS", WITH_CERT)),
         "mode:MUTUAL|caCertCredentialName:ca"},
    };

    check_rows(rows, COUNT(rows));
}

TEST(a_route_is_served_only_where_a_listener_takes_it)
{
#define LABELLED          EDGE(LISTENER("http", "80", "HTTP", FOR_LABELLED)) ROUTE("shop", "r", AT_EDGE)
#define NAMED(name, host) LISTENER(name, "80", "HTTP", "hostname: '" host "', " FOR_ALL)
    static const struct row rows[] = {
        {EDGE(OPEN_HTTP) ROUTE("shop", "r", AT_EDGE), "hosts:[*]|shop.r.0|web.shop.svc.cluster"},
        {EDGE(LISTENER("http", "80", "HTTP", "")) ROUTE("shop", "r", AT_EDGE), "!shop.r"},
        {EDGE(LISTENER("http", "80", "HTTP", "")) ROUTE("infra", "r", AT_EDGE), "infra.r.0"},
        {LABELLED, "!shop.r"},
        {LABELLED NAMESPACE("shop", "edge: shut"), "!shop.r"},
        {LABELLED NAMESPACE("shop", "edge: open"), "shop.r.0"},
        {EDGE(OPEN_HTTP) ROUTE("shop", "r", AT_SECTION("other")), "!shop.r"},
        {EDGE(OPEN_TCP) ROUTE("shop", "r", AT_EDGE), "!VirtualService"},
        {EDGE(NAMED("a", "*.a.test")) ROUTE("shop", "r", AT_EDGE HOST("a.test")), "!shop.r"},
        {EDGE(NAMED("a", "x.a.test")) ROUTE("shop", "r", AT_EDGE HOST("*.test")),
         "hosts:[x.a.test]|shop.r.0"},
        /* The host belongs to the more specific listener, although that has no route. */
        {EDGE(OPEN_HTTP NAMED("a", "a.test")) ROUTE("shop", "r", AT_SECTION("http") HOST("a.test")),
         "hosts:[a.test]|status:404|!shop.r"},
    };

    check_rows(rows, COUNT(rows));
}

TEST(the_rules_of_a_host_are_sorted_by_precedence)
{
    static const struct row rows[] = {
        {RULES(MATCH("") MATCH("path: {type: RegularExpression, value: '/a.*'}")
                   MATCH("path: {value: /a}") MATCH("path: {value: /a/b}")
                       MATCH("path: {type: Exact, value: /a}")),
         "r.4|r.3|r.2|r.1|r.0"},
        {RULES(MATCH("") MATCH("queryParams: [{name: q, value: a}]")
                   MATCH("headers: [{name: h, value: a}]") MATCH("method: GET")),
         "r.3|r.2|r.1|r.0"},
        {RULES(MATCH("") MATCH("")), "r.0|r.1"},
        {EDGE(OPEN_HTTP) ROUTE("shop", "old", AT_EDGE) ROUTE("shop", "new", AT_EDGE), "old|new"},
        {RULES_OF("GRPCRoute", MATCH("method: {method: M}") MATCH("method: {service: a.S}")
                                   MATCH("method: {service: a.S, method: M}")),
         "exact:/a.S/M|prefix:/a.S/|regex:/[^/]+/M"},
    };

    check_rows(rows, COUNT(rows));
}

TEST(a_redirect_to_https_neither_loops_nor_leaves_out_the_hosts_of_teams)
{
#define MOVED(ns, head, rule, to)                                                                  \
    ROUTE_OF("HTTPRoute", ns, "moved", AT_EDGE head,                                               \
             "{" rule "filters: [{type: RequestRedirect, requestRedirect: {" to "}}]}")
#define TO_HTTPS(ns, head) MOVED(ns, head, "", "scheme: https")
#define PART(host)                                                                                 \
    EDGE(OPEN_HTTP) ROUTE_OF("HTTPRoute", "shop", "r", AT_EDGE HOST(host), MATCH("method: GET"))
#define PLAIN     "x-forwarded-proto:{exact:http}"
#define ENCRYPTED "x-forwarded-proto:{exact:https}"
#define TWO_PORTS EDGE(OPEN_HTTP LISTENER("s", "443", "HTTPS", WITH_CERT ", " FOR_ALL))
#define FORCED(head, rule)                                                                         \
    ROUTE_OF("HTTPRoute", "infra", "moved", AT_SECTION("http") head,                               \
             "{" rule "filters: [{type: RequestRedirect, requestRedirect: {scheme: https}}]}")
#define TEAM(ns, at) TWO_PORTS ROUTE(ns, "r", at HOST("a.test"))
#define FALLS_BACK   "shop.r.0|}]},{name:infra.moved.0|" PLAIN
    static const struct row rows[] = {
        {EDGE(OPEN_HTTP) TO_HTTPS("shop", ""), PLAIN},
        {EDGE(OPEN_HTTP) MOVED("shop", HOST("a.test"), "", "scheme: https, hostname: a.test"),
         PLAIN},
        {EDGE(OPEN_HTTP) MOVED("shop", "", "", "scheme: https, hostname: a.test"), "!" PLAIN},
        {EDGE(OPEN_HTTP) MOVED("shop", "", "",
                               "scheme: https, path: {type: ReplaceFullPath, replaceFullPath: /a}"),
         "!" PLAIN},
        {EDGE(OPEN_HTTP)
             MOVED("shop", "", "matches: [{headers: [{name: X-Forwarded-Proto, value: https}]}], ",
                   "scheme: https, port: 444"),
         "!" PLAIN},
        {EDGE(LISTENER("s", "443", "HTTPS", WITH_CERT)) TO_HTTPS("infra", ""), "!" PLAIN},
        {PART("a.test") TO_HTTPS("infra", ""), FALLS_BACK},
        {PART("a.b.test") TO_HTTPS("infra", HOST("*.test")), FALLS_BACK},
        {PART("*.b.test") TO_HTTPS("infra", HOST("*.test")), FALLS_BACK},
        {PART("a.other") TO_HTTPS("infra", HOST("*.test")), "!}]},{name:infra.moved.0"},
        {PART("a.test") TO_HTTPS("blog", ""), "!}]},{name:blog.moved.0"},
        {EDGE(OPEN_HTTP) ROUTE("shop", "r", AT_EDGE HOST("a.test")) TO_HTTPS("infra", ""),
         "!}]},{name:infra.moved.0|!" ENCRYPTED},
        {TEAM("shop", AT_EDGE) FORCED("", ""), ENCRYPTED "|}]},{name:infra.moved.0"},
        {TEAM("shop", AT_EDGE) FORCED(HOST("a.test"), ""), ENCRYPTED},
        {TEAM("shop", AT_EDGE) FORCED("", "matches: [{method: GET}], "), "!" ENCRYPTED},
        {TEAM("shop", AT_SECTION("http")) ROUTE("shop", "s", AT_SECTION("s") HOST("a.test"))
             FORCED("", ""),
         "!" ENCRYPTED},
        {TEAM("infra", AT_EDGE) FORCED("", ""), "!" ENCRYPTED},
    };

    check_rows(rows, COUNT(rows));
}

TEST(matches_and_filters_are_translated)
{
    static const struct row rows[] = {
        {RULES_OF("GRPCRoute", MATCH("")), "content-type:{prefix:application/grpc}"},
        {RULES_OF("GRPCRoute", MATCH("headers: [{name: Content-Type, value: a/b}]")),
         "content-type:{exact:a/b}|!application"},
        {RULES(MATCH("path: {value: /a/}")), "exact:/a}|prefix:/a/}"},
        {RULES(MATCH("headers: [{name: H, value: one}, {name: h, value: second}]")),
         "h:{exact:one|!second"},
        {RULES(FILTER("type: URLRewrite, urlRewrite: {path: {type: ReplacePrefixMatch, "
                      "replacePrefixMatch: /b}}")),
         "exact:/a|uri:/b}|prefix:/a/|uri:/b/}"},
        {RULES(FILTER("type: URLRewrite, urlRewrite: {path: {type: ReplacePrefixMatch, "
                      "replacePrefixMatch: ''}}")),
         "exact:/a|uri:/}|prefix:/a/|uri:/}"},
        {RULES(FILTER("type: URLRewrite, urlRewrite: {hostname: b.test, path: {type: "
                      "ReplaceFullPath, replaceFullPath: /b}}")),
         "authority:b.test|match:^/.*,rewrite:/b"},
        {RULES(REDIRECT("scheme: https")), "FROM_PROTOCOL_DEFAULT|redirectCode:302"},
        {RULES(REDIRECT("hostname: b.test")), "authority:b.test|FROM_REQUEST_PORT"},
        {RULES(REDIRECT("port: 81, path: {type: ReplacePrefixMatch, replacePrefixMatch: /b}")),
         "uri:/b|port:81|prefixRewrite:/b/|!derivePort"},
        {RULES(FILTER("type: ResponseHeaderModifier, responseHeaderModifier: {set: [{name: A, "
                      "value: '%REQ(b)%'}], remove: [c]}")),
         "response:{set:{a:%REQ(b)%},remove:[c]}"},
        {RULES(FILTER("type: RequestMirror, requestMirror: {backendRef: {name: copy, port: 80}, "
                      "fraction: {numerator: 1, denominator: 8}}")),
         "mirrors|copy.shop|value:12.5"},
        {RULES(FILTER("type: CORS, cors: {allowOrigins: ['https://*.a.test', 'http://b.test']}")),
         "regex:https://.*\\\\.a\\\\.test|exact:http://b.test|maxAge:5s"},
        {RULES("{timeouts: {request: 9s, backendRequest: 2s}, " TO_WEB "}"), "timeout:2s"},
        {RULES("{timeouts: {request: 9s, backendRequest: 2s}, retry: {codes: [502]}, " TO_WEB "}"),
         "timeout:9s|attempts:2|perTryTimeout:2s|reset,502"},
    };

    check_rows(rows, COUNT(rows));
}

TEST(a_backend_of_another_namespace_needs_a_grant)
{
#define BOTH                                                                                       \
    "{backendRefs: [{name: web, port: 80, weight: 3}, {name: pay, namespace: bank, port: 80}]}"
    static const struct row rows[] = {
        {RULES("{" TO_BANK "}"), "status:500|!pay.bank"},
        {RULES("{" TO_BANK "}") GRANT("HTTPRoute", "shop", ""), "pay.bank|!500"},
        {RULES("{" TO_BANK "}") GRANT("HTTPRoute", "shop", "name: pay"), "pay.bank"},
        {RULES("{" TO_BANK "}") GRANT("HTTPRoute", "shop", "name: other"), "!pay.bank"},
        {RULES("{" TO_BANK "}") GRANT("HTTPRoute", "other", ""), "!pay.bank"},
        {RULES("{" TO_BANK "}") GRANT("GRPCRoute", "shop", ""), "!pay.bank"},
        {RULES(BOTH), "web.shop|httpStatus:500|value:25|!pay.bank"},
        {RULES(FILTER("type: RequestMirror, requestMirror: {backendRef: {name: pay, namespace: "
                      "bank, port: 80}}")),
         "web.shop|!pay.bank"},
        {RULES("{backendRefs: [{name: web, port: 80, weight: 0}]}"), "status:500"},
        {EDGE(OPEN_TCP) ROUTE_OF("TCPRoute", "shop", "r", AT_EDGE, BOTH),
         "web.shop|weight:3|refused.invalid|weight:1|!pay.bank"},
        /* Inside the mesh, the caller could call the backend itself. */
        {ROUTE_OF("HTTPRoute", "shop", "r", AT_WEB(""), "{" TO_BANK "}"), "pay.bank"},
    };

    check_rows(rows, COUNT(rows));
}

TEST(connections_and_calls_inside_the_mesh_are_routed)
{
#define TLS_ROUTE ROUTE_OF("TLSRoute", "shop", "r", AT_EDGE HOST("a.test"), "{" TO_WEB "}")
    static const struct row rows[] = {
        {EDGE(OPEN_TCP) TCP_ROUTE("shop", "old", AT_EDGE) TCP_ROUTE("blog", "new", AT_EDGE),
         "tcp:|web.shop|!web.blog"},
        {EDGE(LISTENER("t", "443", "TLS", "tls: {mode: Passthrough}, " FOR_ALL)) TLS_ROUTE,
         "./a.test|sniHosts:[a.test]|web.shop"},
        {EDGE_WITH(FRONTEND, LISTENER("t", "443", "TLS", WITH_CERT ", " FOR_ALL)) TLS_ROUTE,
         "./a.test|mode:SIMPLE|tcp:|web.shop"},
        {ROUTE("shop", "r", AT_WEB("port: 81")),
         "namespace:shop|hosts:[web.shop.svc.cluster.local]|port:81|!exportTo|!gateways"},
        {ROUTE("blog", "r", AT_WEB("namespace: shop")), "namespace:blog|web.shop|exportTo:[.]"},
        {TCP_ROUTE("shop", "any", AT_WEB("")) TCP_ROUTE("shop", "one", AT_WEB("port: 81")),
         "tcp:[{route|!port:81"},
        {TCP_ROUTE("shop", "one", AT_WEB("port: 81")) TCP_ROUTE("shop", "any", AT_WEB("")),
         "tcp:[{match:[{port:81}]|},{route"},
    };

    check_rows(rows, COUNT(rows));
}

static const struct object *virtual_service_for(const struct derivation *d, const char *host)
{
    const struct object_list list = derivation_documents(d);

    for (size_t i = 0; i < list.count; i++) {
        const struct virtual_service *vs = list.items[i]->spec;

        if (list.items[i]->meta.kind->id == KIND_VIRTUAL_SERVICE &&
            str_eq(vs->hosts[0], str_from(host)))
            return list.items[i];
    }
    abort();
}

TEST(a_derived_rule_is_traced_to_its_origin)
{
    struct derived_origin origin;
    const struct object_meta *m;
    struct derived x;
    struct str text;

    derived_init(&x, EDGE(OPEN_HTTP) ROUTE("shop", "old", AT_EDGE) ROUTE_OF(
                         "HTTPRoute", "blog", "new", AT_EDGE, MATCH("") MATCH("method: GET")));
    m = &virtual_service_for(x.d, "*")->meta;
    origin = derivation_rule_origin(x.d, m, DERIVED_HTTP, 0);
    CHECK(origin.document == x.docs.objects.items[2]);
    CHECK_INT(origin.index, 1);
    text = arena_printf(&x.docs.arena, "by VirtualService infra/%.*s, not Gateway a/derived-1",
                        STR_ARG(m->name));
    text = derivation_reword(x.d, text, &x.docs.arena);
    CHECK(str_eq(text, STR("by HTTPRoute shop/old, not Gateway a/derived-1")));
    derived_done(&x);
}

TEST(a_change_keeps_the_documents_of_other_hosts)
{
    struct derivation *after;
    struct derived x;
    struct docs change;

    derived_init(&x, EDGE(OPEN_HTTP) ROUTE("shop", "a", AT_EDGE HOST("a.test"))
                         ROUTE("shop", "b", AT_EDGE HOST("b.test")));
    derived_parse(&change, ROUTE("shop", "c", AT_EDGE HOST("b.test")));
    after = derive_change(x.d, &change.objects, 0, NULL, NULL);
    CHECK(virtual_service_for(after, "a.test") == virtual_service_for(x.d, "a.test"));
    derivation_free(x.d);
    x.d = after;
    check_pieces(0, text_of(after, &x.docs.arena), "shop.b.0|shop.c.0");
    derived_done(&x);
    docs_done(&change);
}

/* ---- random sets of documents ---- */

/* Documents with the same name are alternatives. */
static const char *const pool[] = {
    EDGE(OPEN_HTTP OPEN_TCP),
    EDGE(NAMED("http", "*.test") NAMED("a", "a.test") OPEN_TCP),
    EDGE(LISTENER("http", "80", "HTTP", FOR_LABELLED) LISTENER("s", "443", "HTTPS", WITH_CERT)),
    NAMESPACE("shop", "edge: open"),
    NAMESPACE("blog", "edge: open"),
    GRANT("HTTPRoute", "shop", ""),
    GRANT("TCPRoute", "blog", ""),
    ROUTE("shop", "a", AT_EDGE),
    ROUTE("shop", "a", AT_EDGE HOST("a.test")),
    ROUTE("blog", "a", AT_EDGE HOST("a.test")),
    ROUTE("infra", "a", AT_EDGE HOST("*.test")),
    TO_HTTPS("infra", ""),
    ROUTE_OF("HTTPRoute", "shop", "b", AT_EDGE HOST("a.test"), BOTH),
    ROUTE_OF("HTTPRoute", "shop", "b", AT_EDGE HOST("a.test"), MATCH("path: {value: /b}")),
    ROUTE_OF("GRPCRoute", "shop", "a", AT_EDGE HOST("a.test"), MATCH("")),
    TCP_ROUTE("shop", "a", AT_EDGE),
    ROUTE_OF("TCPRoute", "blog", "a", AT_EDGE, BOTH),
    ROUTE("shop", "c", AT_WEB("")),
    ROUTE("shop", "c", AT_WEB("port: 80")),
    ROUTE("shop", "d", AT_WEB("")),
    ROUTE("blog", "c", AT_WEB("namespace: shop")),
};

static void shuffle(struct object **items, size_t count, uint64_t *seed)
{
    for (size_t i = count; i > 1; i--) {
        const size_t k = random_next(seed) % i;
        struct object *last = items[i - 1];

        items[i - 1] = items[k];
        items[k] = last;
    }
}

/* Choose documents of different names. Many have the same age. */
static size_t choose(struct object **all, uint64_t *seed, struct object **out, struct arena *a)
{
    struct map names = {0};
    size_t count = 0;

    shuffle(all, COUNT(pool), seed);
    for (size_t i = 0; i < COUNT(pool) * 3 / 4; i++) {
        all[i]->meta.created_ms = 1000 * (int64_t)(1 + random_next(seed) % 2);
        if (!map_put(&names, object_label(a, &all[i]->meta), a))
            out[count++] = all[i];
    }
    map_done(&names);
    return count;
}

TEST(neither_the_order_of_documents_nor_the_previous_result_matters)
{
    struct object *all[COUNT(pool)], *chosen[COUNT(pool)];
    struct derivation *previous = NULL;
    struct derived sources[COUNT(pool)];
    uint64_t seed = 1;

    for (size_t i = 0; i < COUNT(pool); i++) {
        derived_init(&sources[i], pool[i]);
        all[i] = sources[i].docs.objects.items[0];
        all[i]->meta.revision = i + 1;
    }
    for (size_t round = 0; round < 200; round++) {
        struct derivation *fresh, *next;
        struct arena a;
        size_t count;

        arena_init(&a);
        count = choose(all, &seed, chosen, &a);
        fresh = derive(chosen, count, STR("cluster.local"), NULL);
        shuffle(chosen, count, &seed);
        next = derive(chosen, count, STR("cluster.local"), previous);
        derivation_free(previous);
        previous = next;
        if (!str_eq(text_of(fresh, &a), text_of(next, &a)))
            fail_msg("round %zu", round);
        derivation_free(fresh);
        arena_done(&a);
    }
    derivation_free(previous);
    for (size_t i = 0; i < COUNT(pool); i++)
        derived_done(&sources[i]);
}
