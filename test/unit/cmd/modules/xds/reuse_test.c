/* A configuration that reuses parts of the previous one equals one that is made from nothing. */
#include "cmd/modules/envoy/translate/config.h"

#include "cmd/modules/envoy/server/envoy_changes.h"
#include "mesh/base/random.h"
#include "test/unit/fixtures/catalog_world.h"

#define STEPS 400

#define OUTSIDE(resolution, endpoints)                                                             \
    ENTRY("outside", "  hosts: [api.example]\n  ports: [{number: 80, name: http, protocol: HTTP}]" \
                     "\n  resolution: " resolution "\n  endpoints: [" endpoints "]\n")
#define RATINGS_RULE(more) RULE("DestinationRule", "ratings", "shop", "{host: ratings, " more "}")
#define SHARED_LIMIT                                                                               \
    "---\napiVersion: weft/v1\nkind: RateLimit\nmetadata: {name: all, namespace: shop}\n"          \
    "spec: {selector: {matchLabels: {app: reviews}},\n"                                            \
    "  limits: [{name: all, requests: 90, scope: service}]}\n"

#define GATEWAY                                                                                    \
    RULE("Gateway", "edge", "shop",                                                                \
         "{selector: {app: edge}, servers: [{hosts: ['*'], port: {number: 81, name: http, "        \
         "protocol: HTTP}}]}")

enum { FORMS = 4, INSTANCES = 7 };
enum { OF_ENTRY, OF_RULE, OF_LIMIT, DOCUMENTS };
enum { ADDRESS, ACCOUNT, STATE, WEIGHT, VERSION, FACTS };

static const char *const documents[DOCUMENTS][FORMS] = {
    [OF_ENTRY] = {OUTSIDE("STATIC", "{address: 10.9.0.1}"),
                  OUTSIDE("STATIC", "{address: 10.9.0.2}, {address: 10.9.0.3}"),
                  OUTSIDE("DNS", "{address: a.example}"), OUTSIDE("DNS", "{address: b.example}")},
    [OF_RULE] = {"", RATINGS_RULE("subsets: [{name: v1, labels: {version: v1}}]"),
                 RATINGS_RULE("trafficPolicy: {loadBalancer: {simple: RANDOM}}"),
                 RATINGS_RULE("trafficPolicy: {proxyProtocol: {version: V1}}")},
    [OF_LIMIT] = {"", SHARED_LIMIT, SHARED_LIMIT, SHARED_LIMIT},
};

/* The Envoy stands before the first. */
static const char *const services[INSTANCES] = {"reviews", "reviews", "ratings", "ratings",
                                                "ratings", "db",      "db"};

struct state {
    uint8_t documents[DOCUMENTS];
    uint8_t instances[INSTANCES][FACTS];
    uint8_t roots, ticket_key, serials, host;
};

struct run {
    struct state state;
    enum envoy_api api;
    struct map subscriptions;
    struct envoy_config config;
    struct str routes; /* documents besides a Gateway, or empty */
    size_t new_pieces; /* of the last translation */
};

static int certify(void *arg, struct str identity, struct str *chain, struct str *key,
                   struct err *err)
{
    (void)arg;
    (void)err; /* it cannot fail */
    *chain = *key = identity;
    return 0;
}

static void add_instance(struct world *w, size_t i, const uint8_t *facts)
{
    const char *name = services[i];
    struct registered *r = &w->rows[i];

    registered(w, "shop", name, arena_printf(&w->arena, "10.0.%u.%zu", facts[ADDRESS], i + 1).p, 80,
               9080, arena_printf(&w->arena, "app=%s,version=v%u", name, facts[VERSION] % 2u).p);
    r->host_id = r->host = arena_printf(&w->arena, "vm%zu", i);
    r->weight = facts[WEIGHT] + 1u;
    r->is_last_resort = facts[STATE] == 2;
    if (facts[STATE] == 3)
        r->service.withdrawn = STR(WITHDRAWN_UNHEALTHY);
    if (facts[ACCOUNT] == 3 && i > 0)
        r->service.account = STR("other");
    if (strcmp(name, "db") == 0)
        r->service.protocol = STR("tcp");
}

static struct self self_of(struct world *w, const struct state *s)
{
    static const struct local_listener listeners[] = {
        {STR_INIT("http"), {.family = 4, .ip = {127, 0, 0, 1}, .port = 7000}, {0}, 0},
        {STR_INIT("db"), {.family = 4, .ip = {127, 0, 0, 1}, .port = 7001}, STR_INIT("db"), 0},
    };
    struct local_service *own = &w->own[0];

    *own = w->rows[0].service;
    own->key = STR(REVIEWS);
    own->fqdn = STR("reviews.shop.svc.cluster.local");
    own->identity = STR("spiffe://td.example/ns/shop/sa/reviews");
    own->app = (struct addr){.family = 4, .ip = {127, 0, 0, 1}, .port = 8080};
    own->listen = addr_with_port(w->rows[0].address, own->port);
    own[1] = w->rows[INSTANCES].service;
    own[1].key = STR("shop/edge.shop.svc.cluster.local");
    own[1].fqdn = STR("edge.shop.svc.cluster.local");
    own[1].identity = STR("spiffe://td.example/ns/shop/sa/edge");
    return (struct self){.host_id = w->rows[0].host_id,
                         .host = arena_printf(&w->arena, "host%u", s->host),
                         .ns = STR("shop"),
                         .address = w->rows[0].address,
                         .identity = STR("spiffe://td.example/ns/shop/sa/host"),
                         .services = own,
                         .service_count = 1u + own[1].is_gateway,
                         .listeners = listeners,
                         .listener_count = COUNT(listeners)};
}

static void check_keys(const struct map *got, const struct map *want)
{
    const struct map_entry *e;

    CHECK_INT(got->count, want->count);
    for (size_t i = 0; (e = map_each(want, &i));)
        CHECK(map_get(got, e->key));
}

static void check_same(const struct envoy_config *got, const struct envoy_config *want)
{
    CHECK(envoy_config_same(got, want));
    CHECK(str_eq(got->record, want->record));
    check_keys(&got->unwarmed, &want->unwarmed);
    check_keys(&got->idle_filters, &want->idle_filters);
    check_keys(&got->problems, &want->problems);
    check_keys(&got->notes, &want->notes);
    check_keys(&got->respelled, &want->respelled);
    check_keys(&got->log_files, &want->log_files);
    check_keys(&got->assignments, &want->assignments);
    CHECK_INT(got->lists_people, want->lists_people);
    CHECK_INT(got->takes_access, want->takes_access);
    CHECK_INT(got->has_due_drain, want->has_due_drain);
}

static size_t count_new(const struct map *now, const struct map *before)
{
    const struct map_entry *e;
    size_t count = 0;

    for (size_t i = 0; (e = map_each(now, &i));)
        count += map_get(before, e->key) != e->value;
    return count;
}

/* Returns whether the rules were translated. */
static bool follow_world(struct run *r, struct world *w)
{
    const struct state *s = &r->state;
    const struct self self = self_of(w, s);
    struct envoy_input in = {.catalog = &w->c,
                             .views = view_cache_new(&w->c, NULL),
                             .self = &self,
                             .subscriptions = &r->subscriptions,
                             .source.api = r->api,
                             .roots = arena_printf(&w->arena, "roots %u", s->roots),
                             .ticket_key = arena_printf(&w->arena, "%080u", s->ticket_key),
                             .revoked_serials = arena_printf(&w->arena, "a%u", s->serials),
                             .previous = &r->config,
                             .record = r->config.record,
                             .drains_due = r->config.has_due_drain,
                             .now_ms = 1000,
                             .certify = certify};
    struct envoy_config got, want;
    struct err err;
    bool is_translated;

    CHECK_INT(envoy_config_make(&in, &got, &err), 0);
    is_translated = got.rules != r->config.rules;
    r->new_pieces = count_new(&got.pieces, &r->config.pieces);
    in.previous = NULL;
    CHECK_INT(envoy_config_make(&in, &want, &err), 0);
    check_same(&got, &want);
    envoy_config_done(&want);
    envoy_config_done(&r->config);
    r->config = got;
    view_cache_free(in.views);
    return is_translated;
}

static bool follow(struct run *r)
{
    const uint8_t *form = r->state.documents;
    struct world w;
    struct buf yaml;
    bool is_translated;

    buf_init(&yaml, SIZE_MAX / 2);
    buf_adds(&yaml, NOTHING);
    for (size_t i = 0; i < DOCUMENTS; i++)
        buf_adds(&yaml, documents[i][form[i]]);
    if (r->routes.n > 0)
        buf_printf(&yaml, GATEWAY "---\n%.*s\n", STR_ARG(r->routes));
    world_init(&w, buf_str(&yaml).p);
    for (size_t i = 0; i < INSTANCES; i++)
        add_instance(&w, i, r->state.instances[i]);
    if (r->routes.n > 0) {
        registered(&w, "shop", "edge", "10.0.0.1", 0, 0, "app=edge");
        w.rows[INSTANCES].host_id = w.rows[0].host_id;
        w.rows[INSTANCES].service.is_gateway = true;
    }
    build(&w);
    is_translated = follow_world(r, &w);
    world_done(&w);
    buf_done(&yaml);
    return is_translated;
}

static void run_done(struct run *r)
{
    envoy_config_done(&r->config);
    map_done(&r->subscriptions);
}

TEST(a_change_of_endpoints_translates_no_rules)
{
    struct run r = {.api = ENVOY_GRPC};
    uint8_t *ratings = r.state.instances[2];

    CHECK(follow(&r));
    CHECK(r.config.resources[XDS_ENDPOINTS].count >= 4);
    r.state.documents[OF_ENTRY] = 1;
    CHECK(!follow(&r));
    ratings[ADDRESS] = 1;
    CHECK(!follow(&r));
    ratings[STATE] = 3;
    CHECK(!follow(&r));
    ratings[STATE] = 0;
    CHECK(!follow(&r));
    ratings[ACCOUNT] = 3; /* the cluster has to accept another identity */
    CHECK(follow(&r));
    run_done(&r);
}

TEST(any_change_gives_the_same_result_as_a_new_translation)
{
    static const enum envoy_api apis[] = {ENVOY_GRPC, ENVOY_REST};
    uint64_t seed = 7;

    for (size_t k = 0; k < COUNT(apis); k++) {
        struct run r = {.api = apis[k]};
        unsigned reused = 0;

        for (unsigned i = 0; i < STEPS / COUNT(apis); i++) {
            const size_t at = random_next(&seed) % sizeof(r.state);

            ((uint8_t *)&r.state)[at] = (uint8_t)(random_next(&seed) % FORMS);
            reused += !follow(&r);
        }
        CHECK(reused > STEPS / 8);
        run_done(&r);
    }
}

#define FOR_HOSTS(hosts)                                                                           \
    ENTRY("any",                                                                                   \
          "  hosts: [any.example]\n  ports: [{number: 80, name: any}]\n  resolution: DNS\n")       \
    RULE("DestinationRule", "api", "shop",                                                         \
         "{host: any.example, trafficPolicy: {tls: {mode: SIMPLE}}}")                              \
    RULE("VirtualService", "api", "shop",                                                          \
         "{hosts: [" hosts "], gateways: [edge], http: [{route: [{destination: {host: "            \
         "any.example}}]}]}")

static bool verifies_host_header(const struct run *r, const char *cluster)
{
    const struct buf *text = map_get(&r->config.resources[XDS_CLUSTER], str_from(cluster));

    CHECK(text);
    return str_find(buf_str(text), STR("auto_san_validation"), &(size_t){0});
}

TEST(on_a_route_for_all_hosts_no_cluster_verifies_the_name_that_the_client_chose)
{
    struct run r = {.api = ENVOY_REST, .routes = STR_INIT(FOR_HOSTS("any.example"))};

    (void)follow(&r);
    CHECK(verifies_host_header(&r, "outbound|80||any.example|http1"));
    r.routes = STR(FOR_HOSTS("'*'"));
    (void)follow(&r);
    CHECK(!verifies_host_header(&r, "outbound|80||any.example"));
    CHECK(!verifies_host_header(&r, "outbound|80||any.example|http1"));
    run_done(&r);
}

static uint64_t sum_of_listeners(const struct run *r)
{
    const struct map_entry *e;
    uint64_t sum = 0;

    for (size_t i = 0; (e = map_each(&r->config.resources[XDS_LISTENER], &i));)
        sum += str_hash(buf_str(e->value));
    return sum;
}

/* envoy_change_may_drain relies on it. */
TEST(without_a_shared_limit_no_change_of_endpoints_drains)
{
    struct run r = {.api = ENVOY_REST};
    uint64_t seed = 11, listeners;

    (void)follow(&r);
    listeners = sum_of_listeners(&r);
    for (unsigned i = 0; i < STEPS / 8; i++) {
        uint8_t *facts = r.state.instances[1 + random_next(&seed) % (INSTANCES - 1)];

        facts[i % FACTS] = (uint8_t)(random_next(&seed) % FORMS);
        r.state.documents[OF_ENTRY] = (uint8_t)(i % FORMS);
        (void)follow(&r);
        CHECK(sum_of_listeners(&r) == listeners && !r.config.takes_access);
    }
    run_done(&r);
}

#define EDITS(side, edit) "\"headers\": {\"" side "\": {" edit "}},"

/* Each row has the forms of one member of a rule, or of its first destination. */
static const char *const rule_members[][FORMS] = {
    {"", "\"timeout\": \"1s\",", "\"timeout\": \"2s\",", "\"name\": \"a\","},
    {"", "", "\"match\": [{\"uri\": {\"prefix\": \"/a\"}}],", "\"rewrite\": {\"uri\": \"/b\"},"},
    {"", "\"retries\": {\"attempts\": 0},", "\"retries\": {\"attempts\": 5},",
     "\"fault\": {\"abort\": {\"httpStatus\": 503, \"percentage\": {\"value\": 100}}},"},
    {"", "\"corsPolicy\": {\"allowOrigins\": [{\"exact\": \"a\"}]},",
     "\"mirror\": {\"host\": \"reviews\"}, \"mirrorPercentage\": {\"value\": 0},",
     "\"mirror\": {\"host\": \"reviews\"}, \"mirrorPercentage\": {\"value\": 50},"},
    {"", EDITS("request", "\"set\": {\"x-forwarded-proto\": \"https\"}"),
     EDITS("response", "\"add\": {\"x-a\": \"b\"}"), EDITS("response", "\"remove\": [\"Server\"]")},
    {"", "", EDITS("request", "\"remove\": [\"x-b\"]"),
     EDITS("response", "\"set\": {\"server\": \"a\"}")},
    {"\"weight\": 0,", "\"weight\": 10,", "\"weight\": 90,", "\"weight\": 100,"},
};

static struct str routes_of(const uint8_t *form, struct arena *a)
{
    return arena_printf(
        a,
        "{\"apiVersion\": \"networking.istio.io/v1\", \"kind\": \"VirtualService\", \"metadata\": "
        "{\"name\": \"ratings\", \"namespace\": \"shop\"}, \"spec\": {\"hosts\": [\"ratings\"], "
        "\"gateways\": [\"mesh\", \"edge\"], \"http\": [{%s %s %s %s %s \"route\": [{%s %s "
        "\"destination\": {\"host\": \"reviews\"}}, {\"weight\": 1, \"destination\": {\"host\": "
        "\"ratings\"}}]}]}}",
        rule_members[0][form[0]], rule_members[1][form[1]], rule_members[2][form[2]],
        rule_members[3][form[3]], rule_members[4][form[4]], rule_members[5][form[5]],
        rule_members[6][form[6]]);
}

TEST(a_change_of_routes_that_is_said_to_keep_listeners_drains_none)
{
    uint8_t form[COUNT(rule_members)] = {0};
    struct run r = {.api = ENVOY_REST};
    unsigned kept = 0, drained = 0;
    uint64_t seed = 13;
    struct arena a;

    arena_init(&a);
    for (unsigned i = 0; i < STEPS; i++) {
        const uint64_t listeners = sum_of_listeners(&r);
        const struct str before = r.routes;
        const bool was_due = r.config.has_due_drain;
        bool drains;

        form[i % COUNT(form)] = (uint8_t)(random_next(&seed) % FORMS);
        r.routes = routes_of(form, &a);
        (void)follow(&r);
        drains = r.config.takes_access || (!was_due && sum_of_listeners(&r) != listeners);
        drained += drains;
        if (envoy_change_keeps_listeners(STR("VirtualService"), before, r.routes)) {
            CHECK(!drains);
            kept += !str_eq(before, r.routes);
        }
    }
    CHECK(map_get(&r.config.resources[XDS_LISTENER], STR("gateway_0.0.0.0:81")));
    CHECK(kept > STEPS / 8 && drained > STEPS / 20);
    run_done(&r);
    arena_done(&a);
}

/* ---- a gateway with several servers on one port ---- */

#define DOCUMENT(api, kind, name, spec)                                                            \
    "---\napiVersion: " api "\nkind: " kind "\nmetadata: {name: " name ", namespace: shop}\n"      \
    "spec: " spec "\n"
#define FOR_EDGE(api, kind, spec)                                                                  \
    DOCUMENT(api, kind, "edge", "{selector: {matchLabels: {app: edge}}, " spec "}")
#define FILES "{mode: SIMPLE, serverCertificate: /c.pem, privateKey: /k.pem}"
#define SERVER(name, host, protocol, tls)                                                          \
    RULE("Gateway", name, "shop",                                                                  \
         "{selector: {app: edge}, servers: [{hosts: ['" host "'], port: {number: 443, name: " name \
         ", protocol: " protocol "}, tls: " tls "}]}")
#define SITE(name, host, to, more)                                                                 \
    RULE("VirtualService", name, "shop",                                                           \
         "{hosts: ['" host "'], gateways: [" name "], http: [{" more                               \
         "route: [{destination: {host: " to "}}]}]}")
#define PASSED(hosts, host, to)                                                                    \
    SERVER("c", hosts, "TLS", "{mode: PASSTHROUGH}")                                               \
    RULE("VirtualService", "c", "shop",                                                            \
         "{hosts: [" host "], gateways: [c], tls: [{match: [{sniHosts: [" host "]}], route: "      \
         "[{destination: {host: " to "}}]}]}")
#define POLICY(spec) FOR_EDGE("security.istio.io/v1", "AuthorizationPolicy", spec)
#define TOKENS(url)                                                                                \
    FOR_EDGE("security.istio.io/v1", "RequestAuthentication",                                      \
             "jwtRules: [{issuer: i, jwksUri: '" url "'}]")
#define LIMIT(n) FOR_EDGE("weft/v1", "RateLimit", "limits: [{name: a, requests: " n "}]")
#define SCRIPT(code)                                                                               \
    FOR_EDGE("extensions.istio.io/v1alpha1", "TrafficExtension", "lua: {inlineCode: '" code "'}")
#define OTHER(resolution, port)                                                                    \
    ENTRY("other", "  hosts: [other.example]\n  ports: [{number: 80, name: p" port "}]\n"          \
                   "  resolution: " resolution "\n")
#define OTHER_RULE(policy)                                                                         \
    RULE("DestinationRule", "other", "shop", "{host: other.example, trafficPolicy: " policy "}")
#define MESH(spec)                                                                                 \
    "---\napiVersion: mesh.istio.io/v1alpha1\nkind: MeshConfig\nmetadata: {name: default, "        \
    "namespace: "                                                                                  \
    "istio-system}\nspec: {" spec "}\n"
#define PROVIDER(kind, more)                                                                       \
    "extensionProviders: [{name: p, " kind ": {service: other.example, port: 80}}]" more

enum { OF_SITE = 1 };

/* Each row has the forms of some documents. */
static const char *const edge_documents[][FORMS] = {
    {SERVER("a", "a.test", "HTTPS", FILES), SERVER("a", "*.test", "HTTPS", FILES),
     SERVER("a", "*", "HTTPS", FILES), SERVER("a", "a.test", "HTTPS", "{mode: ISTIO_MUTUAL}")},
    [OF_SITE] = {SITE("a", "a.test", "ratings", ""),
                 SITE("a", "a.test", "ratings", "timeout: 1s, "),
                 SITE("a", "*", "other.example", ""), SITE("a", "b.test", "other.example", "")},
    {SERVER("b", "b.test", "HTTPS", FILES), "", SERVER("b", "d.test", "HTTPS", FILES),
     SERVER("b", "*.b.test", "HTTPS", FILES)},
    {SITE("b", "b.test", "reviews", ""), SITE("b", "*.test", "other.example", ""), "",
     SITE("b", "b.test", "api.example", "mirror: {host: other.example}, ")},
    {"", PASSED("c.test", "c.test", "db"), PASSED("c.test", "c.test", "other.example"),
     PASSED("*.test", "b.test", "db")},
    {"", SITE("edge", "*", "other.example", ""), SITE("edge", "a.test", "ratings", ""), ""},
    {"", OTHER("DNS", ", protocol: HTTP"), OTHER("DNS_ROUND_ROBIN", ", protocol: HTTP"),
     OTHER("DNS", "")},
    {"", OTHER_RULE("{tls: {mode: SIMPLE}}"),
     OTHER_RULE("{loadBalancer: {consistentHash: {httpHeaderName: x}}}"), ""},
    {"", POLICY("action: DENY, rules: [{to: [{operation: {hosts: [a.test]}}]}]"),
     POLICY("action: CUSTOM, provider: {name: p}, rules: [{to: [{operation: {hosts: [b.test]}}]}]"),
     POLICY("action: DENY, rules: [{from: [{source: {namespaces: [x]}}]}]")},
    {"", "", TOKENS("http://other.example/keys"), TOKENS("https://keys.example/keys")},
    {"", "", LIMIT("5"), LIMIT("6")},
    {"", "", SCRIPT("-- other.example"), SCRIPT("-- nothing")},
    {"", MESH(PROVIDER("envoyExtAuthzGrpc", ", accessLogFile: /log")),
     MESH(PROVIDER("envoyOtelAls", ", defaultProviders: {accessLogging: [p]}")),
     MESH(PROVIDER("zipkin", ", defaultProviders: {tracing: [p]}, defaultConfig: {gatewayTopology: "
                             "{numTrustedProxies: 1, trustedProxies: [10.1.0.0/16]}}"))},
};

static void follow_edge(struct run *r, const uint8_t *form)
{
    struct buf yaml;

    buf_init(&yaml, SIZE_MAX / 2);
    for (size_t i = 0; i < COUNT(edge_documents); i++)
        buf_adds(&yaml, edge_documents[i][form[i]]);
    r->routes = buf_str(&yaml);
    (void)follow(r);
    buf_done(&yaml);
}

TEST(a_change_of_a_route_translates_only_its_server)
{
    uint8_t form[COUNT(edge_documents)] = {0};
    struct run r = {.api = ENVOY_DELTA};

    follow_edge(&r, form);
    CHECK(r.new_pieces > 10);
    form[OF_SITE] = 1;
    follow_edge(&r, form);
    CHECK_INT(r.new_pieces, 1);
    run_done(&r);
}

TEST(any_change_at_a_gateway_gives_the_same_result_as_a_new_translation)
{
    static const enum envoy_api apis[] = {ENVOY_DELTA, ENVOY_FILES};
    uint64_t seed = 17;

    for (size_t k = 0; k < COUNT(apis); k++) {
        uint8_t form[COUNT(edge_documents)] = {0};
        struct run r = {.api = apis[k]};
        size_t pieces = 0, made = 0;

        for (unsigned i = 0; i < STEPS; i++) {
            form[random_next(&seed) % COUNT(form)] = (uint8_t)(random_next(&seed) % FORMS);
            if (i % COUNT(form) == 0)
                r.state.instances[2][random_next(&seed) % FACTS] ^= 3;
            follow_edge(&r, form);
            pieces += r.config.pieces.count;
            made += r.new_pieces;
        }
        CHECK(made < pieces / 2);
        run_done(&r);
    }
}
