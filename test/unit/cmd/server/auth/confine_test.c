/* What an editor is refused, and who owns a name, a host of a gateway, an endpoint or a label when
 * an administrator applies the same documents. isolation_test.c tries random ones. */
#include "cmd/server/auth/confine.h"

#include "mesh/catalog/catalog.h"
#include "mesh/compile/compile.h"
#include "mesh/snapshot/directory.h"
#include "proxy/http/route.h"
#include "test/unit/fixtures/team_world.h"

#define WEB_KEY  "shop/web.shop.svc.cluster.local"
#define TO(host) "route: [{destination: {host: " host "}}]"
#define SERVER(port, protocol, hosts, more)                                                        \
    "{port: {number: " port ", name: p" port ", protocol: " protocol "}, hosts: [" hosts "]" more  \
    "}"
#define ENDS_TLS ", tls: {mode: SIMPLE, serverCertificate: /a, privateKey: /b}"
#define GATEWAY(servers)                                                                           \
    NETWORKING("Gateway", IN("istio-system", "shared"),                                            \
               "{selector: {app: edge}, servers: [" servers "]}")
#define AT_GATEWAY(ns, host, rules)                                                                \
    NETWORKING("VirtualService", IN(ns, "a"),                                                      \
               "{hosts: ['" host "'], gateways: [istio-system/shared], " rules "}")
#define ALL_RULES(host, to)                                                                        \
    "http: [{" TO(to) "}], tcp: [{" TO(to) "}], tls: [{match: [{sniHosts: ['" host                 \
                                           "']}], " TO(to) "}]"
#define ENTRY(more)                                                                                \
    NETWORKING("ServiceEntry", IN("shop", "a"),                                                    \
               "{hosts: [web.shop.svc.cluster.local], resolution: STATIC, ports: [{number: 8080, " \
               "name: http, protocol: HTTP}], " more "}")
#define INTERNAL(endpoint) "location: MESH_INTERNAL, endpoints: [{address: 192.0.2.9" endpoint "}]"
#define WITH_PROXY         ", labels: {security.istio.io/tlsMode: istio}"
#define NAMED(name)        SERVICE(IN("shop", name), "{selector: {app: web}, ports: [{port: 8080}]}")
#define PRIVATE_SERVICE    ", annotations: {networking.istio.io/exportTo: .}"
#define FLOOR(more)                                                                                \
    SECURITY("PeerAuthentication",                                                                 \
             IN("istio-system", "floor") ", annotations: {weft/floor: 'true'" more "}",            \
             "{mtls: {mode: STRICT}}")
#define PERMISSIVE SECURITY("PeerAuthentication", IN("shop", "open"), "{mtls: {mode: PERMISSIVE}}")
#define PROVIDERS(meta)                                                                            \
    DOCUMENT("mesh.istio.io/v1alpha1", "MeshConfig", IN("istio-system", "default") meta,           \
             "{extensionProviders: [{name: check, envoyExtAuthzHttp: {service: a.test, port: 80, " \
             "includeAdditionalHeadersInCheck: {key: SECRET}}}]}")
#define CUSTOM                                                                                     \
    SECURITY("AuthorizationPolicy", IN("shop", "a"),                                               \
             "{action: CUSTOM, provider: {name: check}, rules: [{}]}")
#define GROUP(name, spec) NETWORKING("WorkloadGroup", IN("shop", name), spec)
#define CART(more)        GROUP("cart", "{template: {ports: {http: 9001}}" more "}")
#define TLS_RULE(tls)                                                                              \
    NETWORKING("DestinationRule", IN("shop", "a"), "{host: web, trafficPolicy: {tls: " tls "}}")
#define KEY_FOR(ns, label)                                                                         \
    SECURITY("RequestAuthentication", IN(ns, "key"),                                               \
             "{selector: {matchLabels: {" label "}}, jwtRules: [{issuer: a, jwks: "                \
             "'{\"keys\":[{\"kty\":\"oct\",\"kid\":\"" ns "-key\",\"k\":\"YWJj\"}]}'}]}")
#define ISSUER(ns, issuer, keys)                                                                   \
    SECURITY("RequestAuthentication", IN(ns, "idp"),                                               \
             "{jwtRules: [{issuer: '" issuer "', " keys "}]}")
#define KEYS_AT(host) "jwksUri: 'http://" host ":8080/keys'"
#define PRIVATE_ENTRY(host)                                                                        \
    NETWORKING("ServiceEntry", IN("shop", "a"),                                                    \
               "{hosts: [" host "], exportTo: [.], resolution: STATIC, ports: [{number: 8080, "    \
               "name: http, protocol: HTTP}], endpoints: [{address: 192.0.2.9}]}")
#define PRIVATE_RULE(host)                                                                         \
    NETWORKING("DestinationRule", IN("shop", "a"),                                                 \
               "{host: '" host "', exportTo: [.], trafficPolicy: {tls: {mode: DISABLE}}}")
#define PRIVATE_ROUTE(host)                                                                        \
    NETWORKING("VirtualService", IN("shop", "a"),                                                  \
               "{hosts: ['" host "'], exportTo: [.], http: [{" TO("web") "}]}")
#define HR "hr.hr.svc.cluster.local"

struct teams {
    struct server_world m;
    struct str shop, bank, hr, edge;
    struct sender editor;
    struct host_view view; /* the last one */
    bool has_view;
};

static void open_teams(struct teams *t)
{
    struct server_world *m = &t->m;

    server_open(m);
    t->has_view = false;
    t->shop = team_host(m, "shop", "shop/web", team_service(m, "shop", "web", 8080, ""));
    t->bank =
        team_host(m, "bank", "bank/ledger,shop/cart", team_service(m, "bank", "ledger", 8080, ""));
    t->hr = team_host(m, "hr", "hr/hr", team_service(m, "hr", "hr", 8080, ""));
    t->edge =
        team_host(m, "edge", "istio-system/edge", team_service(m, "istio-system", "edge", 0, ""));
    t->editor = server_operator(m, "shop", "edit", "shop");
}

static void close_teams(struct teams *t)
{
    if (t->has_view)
        host_view_done(&t->view);
    server_close(&t->m);
}

static const struct snapshot *rules_of(struct teams *t, struct str host)
{
    struct server_state *s = &t->m.state;

    if (t->has_view)
        host_view_done(&t->view);
    WORLD_OK(&t->m.w, publish_now(s->publish, &t->m.w.err));
    WORLD_OK(&t->m.w,
             host_view_make(s, publish_catalog(s->publish), registry_host(s->registry, host),
                            STR_NONE, STR_NONE, &t->view, &t->m.w.err));
    t->has_view = true;
    return t->view.rules;
}

/* ---- when a document is applied ---- */

/* clang-format off */
static const struct {
    const char *stored, *document;
    const char *refusal; /* a part of it; NULL: the document is accepted */
} cases[] = {
    {NULL, NAMED("ledger"), "ledger.mesh"},
    {NULL, SERVICE(IN("shop", "ledger") PRIVATE_SERVICE, "{ports: [{port: 80}]}"), NULL},
    {SERVICE(IN("shop", "ledger") PRIVATE_SERVICE, "{ports: [{port: 80}]}"), NAMED("ledger"), "ledger.mesh"},
    {SERVICE(IN("bank", "books"), "{ports: [{port: 80}]}"), NAMED("books"), "books.mesh"},
    {SERVICE(IN("bank", "books") PRIVATE_SERVICE, "{ports: [{port: 80}]}"), NAMED("books"), NULL},
    {SERVICE(IN("hr", "ledger"), "{ports: [{port: 80}]}"), NAMED("ledger"), NULL}, /* it is ambiguous already */
    {SERVICE(IN("bank", "web"), "{ports: [{port: 80}]}"), NAMED("web"), NULL},     /* shop has registered it */

    {GATEWAY(SERVER("80", "HTTP", "'shop/*.test', bank/bank.test", "")),
     AT_GATEWAY("shop", "bank.test", "http: [{" TO("web") "}]"), "more specific"},
    {GATEWAY(SERVER("80", "HTTP", "'shop/*.test', bank/bank.test", "")),
     AT_GATEWAY("shop", "*.test", "http: [{" TO("web") "}]"), NULL},
    {GATEWAY(SERVER("5432", "TCP", "shop/shop.test, bank/bank.test", "")),
     AT_GATEWAY("shop", "shop.test", "tcp: [{" TO("web") "}]"), "other namespaces share"},
    {GATEWAY(SERVER("5432", "TCP", "shop/shop.test, bank/bank.test", "") "," SERVER("5433", "TCP", "shop/shop.test", "")),
     AT_GATEWAY("shop", "shop.test", "tcp: [{match: [{port: 5433}], " TO("web") "}]"), NULL},
    {GATEWAY(SERVER("5432", "TCP", "shop/shop.test, bank/bank.test", "") "," SERVER("5433", "TCP", "shop/shop.test", "")),
     AT_GATEWAY("shop", "shop.test", "tcp: [{match: [{port: 5433}, {port: 5432}], " TO("web") "}]"), "port 5432"},
    {GATEWAY(SERVER("443", "TLS", "shop/shop.test, bank/bank.test", ENDS_TLS)),
     AT_GATEWAY("shop", "shop.test", "tcp: [{" TO("web") "}]"), NULL},

    {GATEWAY(SERVER("80", "HTTP", "'shop/*.test'", "") "," SERVER("81", "HTTP", "login.test", "")),
     AT_GATEWAY("shop", "login.test", "http: [{" TO("web") "}]"), "more specific host login.test"},
    {GATEWAY(SERVER("80", "HTTP", "'shop/*.test', '*'", "")),
     AT_GATEWAY("shop", "login.test", "http: [{" TO("web") "}]"), NULL},

    {NULL, CART(""), "port 9001"}, /* the bank's host has the grant, and does not offer it yet */
    {CART(""), CART(", probe: {tcpSocket: {port: 9001}}"), NULL},
    {CART(""), CART(", probe: {httpGet: {port: 8080}}"), "port 8080"},
    {CART(""), CART(", probe: {grpc: {port: 5432}}"), "port 5432"},
    {NULL, GROUP("web", "{template: {ports: {http: 8080}}, probe: {httpGet: {port: 8081}}}"), NULL},

    {NULL, ENTRY(INTERNAL(WITH_PROXY)), "needs a serviceAccount"},
    {NULL, TLS_RULE("{mode: ISTIO_MUTUAL, insecureSkipVerify: true}"), "insecureSkipVerify"},
    {NULL, EXTENSION("WasmPlugin", IN("shop", "a"), "{url: 'http://[::1]:8080/a'}"), "spec.url"},
    {NULL, EXTENSION("WasmPlugin", IN("shop", "a"), "{url: 'localhost/a'}"), "spec.url"},
    {NULL, SECURITY("AuthorizationPolicy", IN("shop", "a") ", annotations: {weft/new: a}", "{}"), "weft/new"},
    {PROVIDERS(""), CUSTOM, "secret headers"},
    {PROVIDERS(", annotations: {weft/shared-providers: 'a, check'}"), CUSTOM, NULL},

    {PROVIDERS(""), PRIVATE_ENTRY("A.test"), "MeshConfig istio-system/default"},
    {PROVIDERS(""), PRIVATE_ENTRY("b.test"), NULL},
    {PROVIDERS(""), PRIVATE_RULE("*.test"), "includes an authorizer"},
    {PROVIDERS("") FLOOR(""), PRIVATE_RULE("*.test"), NULL},
    {ISSUER("istio-system", "idp", KEYS_AT("hr.hr")), PRIVATE_ROUTE(HR), "RequestAuthentication istio-system/idp"},
    {ISSUER("istio-system", "idp", KEYS_AT("web.shop")), PRIVATE_RULE("web"), NULL},
    {ISSUER("istio-system", "idp", KEYS_AT("a.test")), ISSUER("shop", "idp", KEYS_AT("b.test")), "has other keys"},
    {ISSUER("istio-system", "idp", KEYS_AT("a.test")), ISSUER("shop", "idp/a", KEYS_AT("b.test")), "has other keys"},
    {ISSUER("istio-system", "idp", KEYS_AT("a.test")), ISSUER("shop", "idp2", KEYS_AT("b.test")), NULL},
    {ISSUER("istio-system", "idp", KEYS_AT("a.test")), ISSUER("shop", "idp", KEYS_AT("a.test")), NULL},

    {FLOOR(""), PERMISSIVE, "below the floor"},
    {FLOOR(", weft/floor-except: 'hr, shop'"), PERMISSIVE, NULL},
    {FLOOR(""), SECURITY("PeerAuthentication", IN("shop", "a"),
                         "{selector: {matchLabels: {app: web}}, portLevelMtls: {8080: {mode: DISABLE}}}"),
     "below the floor"},
    {FLOOR(""), TLS_RULE("{mode: DISABLE}"), "below the floor"},
    {FLOOR(""), TLS_RULE("{mode: ISTIO_MUTUAL}"), NULL},
    {FLOOR(""), ENTRY(INTERNAL("")), "below the floor"},
    {FLOOR(""), ENTRY(INTERNAL("") ", exportTo: [.]"), NULL},
    {FLOOR(""), ENTRY(INTERNAL(WITH_PROXY ", serviceAccount: web")), NULL},
    {FLOOR(""), ENTRY("workloadSelector: {labels: {app: web}}"), "MESH_EXTERNAL"},
    {FLOOR(""), NETWORKING("WorkloadEntry", IN("shop", "a"), "{address: 192.0.2.9}"), "tlsMode: istio"},
};
/* clang-format on */

TEST_WITH_MODULES(an_editor_is_told_why_a_document_reaches_too_far)
{
    struct teams t;

    open_teams(&t);
    for (size_t i = 0; i < COUNT(cases); i++) {
        struct response r;

        team_call(&t.m, SENDER_ROOT, "POST", "/v1/revisions/0/rollback?openAccess=true", NULL, 200);
        if (cases[i].stored)
            server_apply(&t.m, cases[i].stored);
        team_call(&t.m, SENDER_ROOT, "POST", "/v1/apply?dryRun", cases[i].document, 200);
        r = team_apply(&t.m, t.editor, cases[i].document, cases[i].refusal ? 403 : 200);
        if (cases[i].refusal && !text_has(r.text, cases[i].refusal))
            fail_msg("%s%.*s", cases[i].document, STR_ARG(r.text));
    }
    close_teams(&t);
}

/* ---- when it is resolved ---- */

static struct str short_name_on(struct teams *t, struct str host)
{
    struct directory_entry e;

    return directory_find(rules_of(t, host)->directory, STR("ledger.mesh"), &e) ? e.fqdn
                                                                                : STR("none");
}

static bool is_noted(struct teams *t, const char *text)
{
    return text_has(server_get(&t->m, SENDER_ROOT, "/v1/status").text, text);
}

TEST(a_team_cannot_take_a_short_name_out_of_service)
{
    struct teams t;
    struct str host;

    open_teams(&t);
    host = team_host(&t.m, "team", "shop/*", team_service(&t.m, "shop", "ledger", 8080, ""));
    CHECK_STR(short_name_on(&t, t.hr), "ledger.bank.svc.cluster.local");
    CHECK_STR(short_name_on(&t, host), "ledger.shop.svc.cluster.local");
    team_apply(&t.m, t.editor, NAMED("ledger"), 200);
    team_offer(&t.m, host, team_service(&t.m, "shop", "ledger", 8081, ""));
    CHECK_STR(short_name_on(&t, t.hr), "ledger.bank.svc.cluster.local");
    CHECK(!is_noted(&t, "ambiguous"));
    team_apply(&t.m, server_operator(&t.m, "hr", "edit", "hr"),
               SERVICE(IN("hr", "ledger"), "{ports: [{port: 80}]}"), 403);
    server_apply(&t.m, SERVICE(IN("bank", "ledger") PRIVATE_SERVICE, "{ports: [{port: 8080}]}"));
    CHECK_STR(short_name_on(&t, t.hr), "none");
    CHECK_STR(short_name_on(&t, host), "ledger.shop.svc.cluster.local");
    close_teams(&t);
}

TEST(an_ambiguous_short_name_means_no_service)
{
    struct teams t;

    open_teams(&t);
    CHECK_STR(short_name_on(&t, t.hr), "ledger.bank.svc.cluster.local");
    server_apply(&t.m, NAMED("ledger"));
    CHECK_STR(short_name_on(&t, t.hr), "none");
    CHECK(is_noted(&t, "ledger.mesh is ambiguous"));
    CHECK_STR(short_name_on(&t, t.shop), "ledger.shop.svc.cluster.local");
    server_apply(&t.m, NETWORKING("Sidecar", IN("hr", "a"), "{egress: [{hosts: [bank/*]}]}"));
    CHECK_STR(short_name_on(&t, t.hr), "ledger.bank.svc.cluster.local");
    close_teams(&t);
}

/* The first label of the service that a client of the gateway reaches. */
static struct str reached(struct teams *t, const char *name)
{
    const struct snapshot *s = rules_of(t, t->edge);
    const struct addr at = {.family = 4, .port = 443};
    const struct listener *l = snapshot_bound(s, &at);
    const struct weighted_cluster *to = NULL;
    struct str rest, label = STR("none");

    if (l && l->reads_sni)
        l = snapshot_chain(s, &at, str_from(name));
    if (l && l->http) {
        const struct vhost *v = listener_vhost(l, str_from(name));

        to = v && v->route_count ? v->routes[0].clusters : NULL;
    } else if (l) {
        const struct tcp_route *r = route_tcp(l, &at, str_from(name));

        to = r ? r->clusters : NULL;
    }
    rest = to ? str_sub(to->cluster, strlen("outbound|8080||"), to->cluster.n) : STR_NONE;
    (void)str_cut(&rest, '.', &label);
    return label;
}

#define NAMED_SERVERS(hosts)                                                                       \
    GATEWAY(SERVER("443", "HTTP", hosts, "")), GATEWAY(SERVER("443", "HTTPS", hosts, ENDS_TLS)),   \
        GATEWAY(SERVER("443", "TLS", hosts, ENDS_TLS)),                                            \
        GATEWAY(SERVER("443", "TLS", hosts, ", tls: {mode: PASSTHROUGH}"))

TEST(the_most_specific_grant_of_a_gateway_wins)
{
    static const char *const gateways[] = {NAMED_SERVERS("'shop/*.test', bank/bank.test"),
                                           NAMED_SERVERS("'*', bank/bank.test"),
                                           NAMED_SERVERS("'*.test', bank.test, bank/bank.test")};
    struct teams t;

    open_teams(&t);
    for (size_t i = 0; i < COUNT(gateways); i++) {
        team_call(&t.m, SENDER_ROOT, "POST", "/v1/revisions/0/rollback?openAccess=true", NULL, 200);
        server_apply(&t.m, gateways[i]);
        server_apply(&t.m, AT_GATEWAY("shop", "bank.test", ALL_RULES("bank.test", "web")));
        CHECK_STR(reached(&t, "bank.test"), "none");
        server_apply(&t.m, AT_GATEWAY("shop", "*.test", ALL_RULES("*.test", "web")));
        CHECK_STR(reached(&t, "bank.test"), "none");
        server_apply(&t.m, AT_GATEWAY("bank", "bank.test", ALL_RULES("bank.test", "ledger")));
        CHECK_STR(reached(&t, "bank.test"), "ledger");
        CHECK_STR(reached(&t, "shop.test"), "web");
    }
    close_teams(&t);
}

TEST(a_wildcard_does_not_serve_a_host_that_another_port_gives_away)
{
    struct teams t;

    open_teams(&t);
    server_apply(&t.m, GATEWAY(SERVER("443", "HTTP", "'shop/*.test'", "") "," SERVER(
                           "8443", "HTTPS", "bank/bank.test, 'shop/*.test'", ENDS_TLS))
                           AT_GATEWAY("shop", "*.test", ALL_RULES("*.test", "web")));
    CHECK_STR(reached(&t, "bank.test"), "none");
    CHECK_STR(reached(&t, "shop.test"), "web");
    close_teams(&t);
}

#define ALSO_AT_80(hosts)                                                                          \
    SERVER("80", "HTTP", "'shop/*.test'", "") "," SERVER("443", "HTTPS", hosts, ENDS_TLS)

TEST(a_wildcard_gives_no_part_of_a_host_without_a_namespace)
{
    static const char *const gateways[] = {
        GATEWAY(SERVER("443", "HTTP", "login.test, 'shop/*.test'", "")),
        GATEWAY(ALSO_AT_80("'*/login.test'")), GATEWAY(ALSO_AT_80("'*'"))};
    static const char *const takers[] = {
        AT_GATEWAY("shop", "login.test", "http: [{match: [{uri: {prefix: /a}}], " TO("web") "}]"),
        AT_GATEWAY("shop", "*.test", "http: [{match: [{uri: {prefix: /a}}], " TO("web") "}]")};
    struct teams t;

    open_teams(&t);
    for (size_t i = 0; i < COUNT(gateways) * COUNT(takers); i++) {
        team_call(&t.m, SENDER_ROOT, "POST", "/v1/revisions/0/rollback?openAccess=true", NULL, 200);
        server_apply(&t.m, gateways[i / COUNT(takers)]);
        server_apply(&t.m, takers[i % COUNT(takers)]);
        CHECK_STR(reached(&t, "login.test"), "web"); /* as in Istio, while nobody else wants it */
        server_apply(&t.m, AT_GATEWAY("hr", "login.test", "http: [{" TO("hr") "}]"));
        CHECK_STR(reached(&t, "login.test"), "hr");
        team_call(&t.m, SENDER_ROOT, "DELETE", "/v1/namespaces/hr/vs/a", NULL, 200);
        server_apply(&t.m, FLOOR(""));
        CHECK_STR(reached(&t, "login.test"), "none");
    }
    close_teams(&t);
}

TEST(a_tcp_port_goes_only_to_a_namespace_that_has_it_alone)
{
    struct teams t;

    open_teams(&t);
    server_apply(&t.m, GATEWAY(SERVER("443", "TCP", "bank/bank.test", ""))
                           AT_GATEWAY("shop", "shop.test", "tcp: [{" TO("web") "}]"));
    CHECK_STR(reached(&t, ""), "none");
    server_apply(&t.m, AT_GATEWAY("bank", "bank.test", "tcp: [{" TO("ledger") "}]"));
    CHECK_STR(reached(&t, ""), "ledger");
    server_apply(&t.m, GATEWAY(SERVER("443", "TCP", "bank/bank.test, shop/shop.test", "")));
    CHECK_STR(reached(&t, ""), "none");
    close_teams(&t);
}

TEST(the_endpoints_of_a_private_entry_are_only_for_its_namespace)
{
    struct teams t;

    open_teams(&t);
    server_apply(&t.m, ENTRY(INTERNAL("")));
    CHECK(team_is_sent(&t.m, t.hr, WEB_KEY, "192.0.2.9"));
    server_apply(&t.m, ENTRY(INTERNAL("") ", exportTo: [.]"));
    CHECK(team_is_sent(&t.m, t.shop, WEB_KEY, "192.0.2.9"));
    CHECK(!team_is_sent(&t.m, t.hr, WEB_KEY, "192.0.2.9"));
    server_apply(&t.m, ENTRY(INTERNAL("") ", exportTo: [hr]"));
    CHECK(team_is_sent(&t.m, t.hr, WEB_KEY, "192.0.2.9"));
    CHECK(!team_is_sent(&t.m, t.shop, WEB_KEY, "192.0.2.9"));
    close_teams(&t);
}

TEST(no_policy_lowers_the_floor)
{
    struct teams t;

    open_teams(&t);
    server_apply(&t.m, PERMISSIVE FLOOR(", weft/floor-except: shop"));
    CHECK_INT(snapshot_inbound(rules_of(&t, t.shop), 8080)->mtls, MTLS_PERMISSIVE);
    server_apply(&t.m, FLOOR(""));
    CHECK_INT(snapshot_inbound(rules_of(&t, t.shop), 8080)->mtls, MTLS_STRICT);
    CHECK(team_is_sent(&t.m, t.hr, "", "\"strict\":[\"10.0.0.1:8080\"]"));
    CHECK(text_has(team_apply(&t.m, SENDER_ROOT, PERMISSIVE, 200).text, "the mode stays STRICT"));
    team_apply(&t.m, SENDER_ROOT, FLOOR(", weft/floor-except: 'a b'"), 422);
    team_apply(&t.m, SENDER_ROOT,
               SECURITY("PeerAuthentication", IN("shop", "a") ", annotations: {weft/floor: 'true'}",
                        "{mtls: {mode: STRICT}}"),
               422);
    close_teams(&t);
}

TEST(the_labels_of_an_editors_group_count_only_in_its_namespace)
{
    struct teams t;

    open_teams(&t);
    server_apply(&t.m, KEY_FOR("istio-system", "tier: gold") KEY_FOR("shop", "tier: gold"));
    team_apply(&t.m, t.editor,
               GROUP("web", "{template: {ports: {http: 8080}, labels: {tier: gold}}}"), 200);
    CHECK(!team_is_sent(&t.m, t.shop, "", "shop-key"));
    team_offer(&t.m, t.shop, team_service(&t.m, "shop", "web", 8080, "\"tier\":\"gold\""));
    CHECK(team_is_sent(&t.m, t.shop, "", "shop-key"));
    CHECK(!team_is_sent(&t.m, t.shop, "", "istio-system-key"));
    CHECK(text_has(server_get(&t.m, SENDER_ROOT, "/v1/hosts/shop").text,
                   "weft host grant shop shop/web:tier=gold"));
    team_call(&t.m, SENDER_ROOT, "POST", "/v1/hosts/shop/grant",
              "{\"services\":\"shop/web:tier=gold\"}", 200);
    CHECK(team_is_sent(&t.m, t.shop, "", "istio-system-key"));
    close_teams(&t);
}

TEST(no_group_grants_a_label_that_a_token_has_reserved)
{
    struct teams t;

    open_teams(&t);
    (void)server_token(
        &t.m, (struct enrol_token){.services = STR("bank/ledger"), .labels = STR("tier=pci")});
    server_apply(&t.m, KEY_FOR("istio-system", "tier: pci")
                           NETWORKING("WorkloadGroup", IN("hr", "hr"),
                                      "{template: {ports: {http: 8080}, labels: {tier: pci}}}"));
    CHECK(!team_is_sent(&t.m, t.hr, "", "istio-system-key"));
    team_offer(&t.m, t.hr, team_service(&t.m, "hr", "hr", 8080, "\"tier\":\"pci\""));
    CHECK(!team_is_sent(&t.m, t.hr, "", "istio-system-key"));
    close_teams(&t);
}

TEST(a_token_for_a_namespace_gives_its_services_and_nothing_else)
{
    struct teams t;
    struct str host;

    open_teams(&t);
    server_apply(&t.m, KEY_FOR("istio-system", "app: ledger") KEY_FOR("shop", "app: ledger"));
    host = team_host(&t.m, "team", "shop/*", "");
    CHECK_INT(team_offer(&t.m, host, team_service(&t.m, "bank", "new", 8080, "")), 0);
    CHECK_INT(team_offer(&t.m, host, team_service(&t.m, "default", "new", 8080, "")), 0);
    CHECK_INT(team_offer(&t.m, host, team_service(&t.m, "shop", "ledger", 8080, "")), 1);
    CHECK(team_is_sent(&t.m, host, "", "shop-key"));
    CHECK(!team_is_sent(&t.m, host, "", "istio-system-key"));
    CHECK(team_is_sent(&t.m, t.bank, "", "istio-system-key"));
    team_call(&t.m, SENDER_ROOT, "POST", "/v1/tokens", "{\"services\":\"*\"}", 422);
    team_call(&t.m, SENDER_ROOT, "POST", "/v1/tokens", "{\"services\":\"*/*\"}", 422);
    team_call(&t.m, SENDER_ROOT, "POST", "/v1/tokens",
              "{\"services\":\"shop/*\",\"labels\":\"a=b\"}", 422);
    close_teams(&t);
}

TEST(a_team_may_give_its_own_gateway_the_label_of_the_shared_one)
{
    struct teams t;

    open_teams(&t);
    team_offer(&t.m, t.edge, team_service(&t.m, "istio-system", "edge", 0, "\"istio\":\"in\""));
    (void)team_host(&t.m, "door", "shop/*",
                    team_service(&t.m, "shop", "door", 0, "\"istio\":\"in\""));
    server_apply(&t.m, NETWORKING("Gateway", IN("istio-system", "shared"),
                                  "{selector: {istio: in}, servers: [" SERVER(
                                      "443", "HTTPS", "a.test",
                                      ", tls: {mode: SIMPLE, credentialName: a}") "]}"));
    WORLD_OK(&t.m.w, publish_now(t.m.state.publish, &t.m.w.err));
    CHECK(!text_has(server_get(&t.m, SENDER_ROOT, "/v1/hosts/door").text, "weft host grant"));
    CHECK(
        text_has(server_get(&t.m, SENDER_ROOT, "/v1/analysis").text, "Credential istio-system/a"));
    team_offer(&t.m, t.edge, "");
    CHECK(!text_has(server_get(&t.m, SENDER_ROOT, "/v1/analysis").text, "Credential shop/a"));
    close_teams(&t);
}

/* ---- what the root namespace trusts ---- */

static const struct snapshot *rules_for_hr(struct teams *t)
{
    struct server_state *s = &t->m.state;

    (void)rules_of(t, t->shop);
    host_view_done(&t->view);
    WORLD_OK(&t->m.w,
             host_view_make(s, publish_catalog(s->publish), registry_host(s->registry, t->shop),
                            STR_NONE, STR("hr/" HR), &t->view, &t->m.w.err));
    return t->view.rules;
}

/* Do calls of the shop's host go to the service hr, with mutual TLS? */
static bool reaches_hr(struct teams *t)
{
    const struct snapshot *s = rules_for_hr(t);
    const struct cluster *c = snapshot_cluster(s, STR("outbound|8080||" HR));
    bool is_routed = false;

    for (size_t i = 0; i < s->listener_count; i++) {
        const struct listener *l = s->listeners[i];
        const struct vhost *v =
            l->kind == LISTENER_OUTBOUND && l->http ? listener_vhost(l, STR(HR)) : NULL;

        is_routed |= v && v->route_count && v->routes[0].clusters && c &&
                     str_eq(v->routes[0].clusters->cluster, c->name);
    }
    return is_routed && str_eq(c->service_ns, STR("hr")) && c->tls != CLUSTER_TLS_OFF;
}

TEST(under_a_floor_no_private_document_replaces_a_host_that_the_root_trusts)
{
    static const char *const trusting[] = {
        ISSUER("istio-system", "idp", KEYS_AT("hr.hr")),
        DOCUMENT("mesh.istio.io/v1alpha1", "MeshConfig", IN("istio-system", "default"),
                 "{extensionProviders: [{name: a, envoyExtAuthzHttp: {service: " HR
                 ", port: 8080}}]}"),
        DOCUMENT("mesh.istio.io/v1alpha1", "MeshConfig", IN("istio-system", "default"),
                 "{extensionProviders: [{name: a, zipkin: {service: hr/" HR ", port: 8080}}]}")};
    static const char *const replacing[] = {PRIVATE_ENTRY(HR), PRIVATE_RULE("*.local"),
                                            PRIVATE_ROUTE(HR), PRIVATE_ROUTE("*.local")};
    struct teams t;

    open_teams(&t);
    for (size_t i = 0; i < COUNT(trusting) * COUNT(replacing); i++) {
        team_call(&t.m, SENDER_ROOT, "POST", "/v1/revisions/0/rollback?openAccess=true", NULL, 200);
        server_apply(&t.m, FLOOR(""));
        team_apply(&t.m, t.editor, replacing[i % COUNT(replacing)], 200);
        CHECK(!reaches_hr(&t));
        server_apply(&t.m, trusting[i / COUNT(replacing)]);
        CHECK(reaches_hr(&t));
    }
    close_teams(&t);
}

static size_t count_fetched_keys(struct teams *t)
{
    const struct listener *l = snapshot_inbound(rules_of(t, t->shop), 8080);

    CHECK_INT(l->token_count, 2);
    return (size_t)(l->tokens[0].keys_uri.n > 0) + (l->tokens[1].keys_uri.n > 0);
}

TEST(under_a_floor_only_the_keys_of_the_root_count_for_its_issuer)
{
    struct teams t;

    open_teams(&t);
    team_apply(&t.m, t.editor, ISSUER("shop", "idp", KEYS_AT("b.test")), 200);
    server_apply(&t.m, ISSUER("istio-system", "idp", KEYS_AT("a.test")));
    CHECK_INT(count_fetched_keys(&t), 2);
    server_apply(&t.m, FLOOR(""));
    CHECK_INT(count_fetched_keys(&t), 1);
    close_teams(&t);
}

/* ---- the namespace of a host ---- */

static bool may_call_in(struct teams *t, struct str host, const char *ns)
{
    struct buf body;
    struct json_writer w = server_body(&body);

    json_array(&w, "requests");
    json_object(&w, NULL);
    json_cstr(&w, "kind", "default");
    json_cstr(&w, "namespace", ns);
    json_str(&w, "csr", server_csr(&t->m));
    json_end(&w);
    json_end(&w);
    return text_has(server_post(&t->m, sender_host(&t->m, host), "/v1/agent/certificates", &w).text,
                    "\"identity\"");
}

static size_t count_revocations(struct teams *t)
{
    struct ledger_ejection *list;
    size_t count;

    WORLD_OK(&t->m.w,
             ledger_ejection_list(t->m.state.store, &t->m.w.arena, &list, &count, &t->m.w.err));
    return count;
}

TEST(a_host_calls_only_in_the_namespace_of_its_grants)
{
    struct teams t;
    struct str host;

    open_teams(&t);
    host = team_host(&t.m, "team", "shop/*", "");
    server_apply(&t.m, NETWORKING("VirtualService", IN("default", "a"),
                                  "{hosts: [" HR
                                  "], exportTo: [.], http: [{name: of-default, " TO(HR) "}]}"));
    CHECK(!team_is_sent(&t.m, host, "hr/" HR, "of-default"));
    CHECK(may_call_in(&t, host, "shop") && !may_call_in(&t, host, "default"));
    CHECK(may_call_in(&t, t.hr, "default") && !may_call_in(&t, t.hr, "bank"));
    team_call(&t.m, SENDER_ROOT, "POST", "/v1/hosts/team/grant", "{\"services\":\"hr/a\"}", 200);
    CHECK_INT(count_revocations(&t), 0);
    team_call(&t.m, SENDER_ROOT, "POST", "/v1/hosts/team/revoke", "{\"services\":\"shop/*\"}", 200);
    CHECK_INT(count_revocations(&t), 2); /* its own identity, and its allow list */
    CHECK(may_call_in(&t, host, REGISTRY_NO_NAMESPACE) && !may_call_in(&t, host, "default"));
    team_call(&t.m, SENDER_ROOT, "POST", "/v1/hosts/hr/grant", "{\"services\":\"hr/*\"}", 200);
    CHECK_INT(count_revocations(&t), 3);
    close_teams(&t);
}

TEST(a_dry_run_lists_only_the_ports_of_the_readers_namespaces)
{
    struct sender reader = SENDER_STRANGER;
    struct response r;
    struct teams t;

    open_teams(&t);
    r = team_call(&t.m, SENDER_ROOT, "POST", "/v1/operators",
                  "{\"name\":\"own\",\"role\":\"edit\",\"namespaces\":\"shop\",\"readOwn\":true}",
                  201);
    reader.token = node_text(r.body, "token");
    server_apply(&t.m,
                 SECURITY("PeerAuthentication", IN("istio-system", "a"), "{mtls: {mode: STRICT}}"));
    WORLD_OK(&t.m.w, publish_now(t.m.state.publish, &t.m.w.err));
    r = team_call(&t.m, reader, "POST", "/v1/apply?dryRun&hosts=all", PERMISSIVE, 200);
    CHECK(text_has(r.text, "shop/web") && !text_has(r.text, "bank/ledger"));
    close_teams(&t);
}

/* ---- changes ---- */

TEST(the_revision_that_an_editor_expects_concerns_only_its_namespaces)
{
    static const char path[] = "/v1/apply?dryRun&expectRevision=1";
    struct teams t;

    open_teams(&t);
    server_apply(&t.m, PERMISSIVE);
    server_apply(&t.m, SERVICE(IN("bank", "books"), "{ports: [{port: 80}]}"));
    team_call(&t.m, t.editor, "POST", path, NAMED("new"), 200);
    team_call(&t.m, SENDER_ROOT, "POST", path, NAMED("new"), 412);
    team_call(&t.m, t.editor, "POST", "/v1/apply?dryRun&expectRevision=9", NAMED("new"), 412);
    team_call(&t.m, t.editor, "POST", "/v1/apply?delete", PERMISSIVE, 200);
    team_call(&t.m, t.editor, "POST", path, NAMED("new"), 412);
    close_teams(&t);
}

TEST(a_floor_warns_of_the_stored_rules_whose_calls_it_refuses)
{
    struct teams t;

    open_teams(&t);
    team_apply(&t.m, t.editor, TLS_RULE("{mode: DISABLE}"), 200);
    CHECK(text_has(team_apply(&t.m, SENDER_ROOT, FLOOR(""), 200).text, "shop/web are refused"));
    close_teams(&t);
}
