/* Whatever the editor of shop applies, the other teams notice nothing but shop's own services.
 *
 * The editor applies random documents of every kind, whose names, labels, addresses and ports are
 * often the bank's. After each accepted one, three things must be as they were:
 *
 *   - what the hosts of other teams are sent, apart from shop's own services and their rules;
 *   - where calls to the bank go: from a third team, from a host that shop shares with the bank,
 * and through a shared gateway;
 *   - that shop's hosts, which register what their WorkloadGroups say, get no secret of others.
 *
 * SEEDS=N in the environment runs more seeds. */
#include "cmd/server/auth/confine.h"

#include "mesh/catalog/catalog.h"
#include "mesh/compile/compile.h"
#include "mesh/kinds/workload_group.h"
#include "proxy/http/route.h"
#include "test/unit/fixtures/random_document.h"
#include "test/unit/fixtures/team_world.h"

#define SEEDS      2
#define ROUNDS     6   /* of all kinds, for each seed */
#define ATTEMPTS   400 /* to get one document of a kind accepted */
#define TEXT_BYTES (4u << 20)

#define LEDGER   "ledger.bank.svc.cluster.local"
#define WEB      "web.shop.svc.cluster.local"
#define KEY_SET  "jwks: '{\"keys\":[{\"kty\":\"oct\",\"kid\":\"SECRET\",\"k\":\"YWJj\"}]}'"
#define TO(host) "route: [{destination: {host: " host "}}]"
#define SERVER(port, protocol, hosts, more)                                                        \
    "{port: {number: " port ", name: p" port ", protocol: " protocol "}, hosts: [" hosts "]" more  \
    "}"
#define BOTH "'shop/*.test', bank/bank.test, bank/idle.test"

/* clang-format off */
static const char *const documents[] = {
    SECURITY("PeerAuthentication", IN("istio-system", "default"), "{mtls: {mode: STRICT}}"),
    DOCUMENT("mesh.istio.io/v1alpha1", "MeshConfig", IN("istio-system", "default"),
             "{extensionProviders: [{name: check, envoyExtAuthzHttp: {service: " LEDGER ", port: 8080, "
             "includeAdditionalHeadersInCheck: {key: SECRET}}}]}"),
    SECURITY("RequestAuthentication", IN("istio-system", "pci"),
             "{selector: {matchLabels: {tier: pci}}, jwtRules: [{issuer: a, " KEY_SET "}]}"),
    SECURITY("RequestAuthentication", IN("istio-system", "ledger"),
             "{selector: {matchLabels: {app: ledger}}, jwtRules: [{issuer: b, " KEY_SET "}]}"),
    NETWORKING("Gateway", IN("istio-system", "shared"), "{selector: {app: edge}, servers: ["
               SERVER("80", "HTTP", BOTH, "") ", "
               SERVER("443", "TLS", BOTH, ", tls: {mode: PASSTHROUGH}") ", "
               SERVER("8080", "TLS", BOTH, ", tls: {mode: SIMPLE, serverCertificate: /a, privateKey: /b}") ", "
               SERVER("9000", "TCP", "bank/bank.test", "") ", "
               SERVER("9001", "TCP", "bank/bank.test, shop/db.example", "") "]}"),
    DOCUMENT("gateway.networking.k8s.io/v1", "Gateway", IN("istio-system", "edge"), "{gatewayClassName: a, "
             "listeners: [{name: a, port: 80, protocol: HTTP, allowedRoutes: {namespaces: {from: All}}}]}"),
    DOCUMENT("weft/v1", "Credential", IN("bank", "key"), "{registry: {username: a, password: SECRET}}"),
    SERVICE(IN("bank", "books"), "{selector: {app: ledger}, ports: [{name: http, port: 8080}]}"),
    SECURITY("AuthorizationPolicy", IN("bank", "callers"), "{rules: [{from: [{source: {namespaces: [hr]}}]}]}"),
    NETWORKING("DestinationRule", IN("bank", "ledger"), "{host: ledger, subsets: [{name: v1, labels: {app: ledger}}]}"),
    NETWORKING("ServiceEntry", IN("bank", "partner"), "{hosts: [partner.example], resolution: STATIC, "
               "ports: [{number: 8080, name: http, protocol: HTTP}], endpoints: [{address: 192.0.2.7}]}"),
    /* The name makes it the younger one beside a document of the same second. */
    NETWORKING("VirtualService", IN("bank", "zz"), "{hosts: [bank.test], gateways: [istio-system/shared], "
               "http: [{" TO("ledger") "}], tcp: [{" TO("ledger") "}], "
               "tls: [{match: [{sniHosts: [bank.test]}], " TO("ledger") "}]}"),
};

static const struct field_words words[] = {
    {"hosts",       90, "web " WEB " " WEB " *.shop.svc.cluster.local new.shop.svc.cluster.local " LEDGER
                        " ledger.mesh ledger.bank partner.example * */* ./* *.test *.test bank.test idle.test "
                        "shop.test db.example"},
    {"sniHosts",    90, "*.test bank.test shop.test " WEB},
    {"host",        20, "web web web " WEB " " LEDGER " partner.example * *.local"},
    {"gateways",    25, "istio-system/shared istio-system/shared istio-system/shared mesh a"},
    {"exportTo",    40, ". . . * shop bank hr default"},
    {"namespace sourceNamespace namespaces", 10, "shop bank istio-system"},
    {"address",     95, "192.0.2.7 192.0.2.8 192.0.2.9 10.0.0.1 10.0.0.4 127.0.0.1 partner.example"},
    {"addresses destinationSubnets bind clusterIP", 10, "10.0.0.1 240.240.0.1 192.0.2.7 10.0.0.0/8 None"},
    {"number targetPort portLevelMtls", 30, "80 443 8080 9000 9001 9002"},
    {"port",        30, "80 443 8080 9000 9001 9002"},
    {"ports",       90, "8080 8080 9000 9001 9002"},
    {"labels matchLabels selector sourceLabels", 50,
                        "app=web app=cart app=door app=edge app=ledger app=vault tier=pci weft/relay=true"},
    {"name",        60, "a http check key"},
    {"protocol",    95, NULL},
    {"credentialName imagePullSecret", 20, "key a"},
    {"subset",       5, "v1"},
    {"serviceAccount", 30, "web ledger"},
    {"subjectAltNames", 5, "spiffe://cluster.local/ns/bank/sa/ledger spiffe://cluster.local/ns/shop/sa/web"},
    {"url jwksUri", 50, "https://partner.example/a http://127.0.0.1:9000/a file:///a"},
    {"http tcp tls route destination resolution location endpoints trafficPolicy mtls mode rules", 60, NULL},
    {"match egress probe httpGet workloadSelector metadata action provider providers registry wasm", 35, NULL},
    {0},
};

/* For the Gateway API. Two blanks stand for an empty word. */
static const struct field_words route_words[] = {
    {"hostnames hostname", 60, "shop.test shop.test *.test bank.test idle.test"},
    {"name",        10, "edge edge edge door web ledger " LEDGER},
    {"namespace",   50, "istio-system istio-system shop bank"},
    {"group",       25, "gateway.networking.k8s.io   networking.istio.io"},
    {"kind",        25, "Service Service HTTPRoute Hostname"},
    {"port",        70, "80 8080 9000"},
    {"parentRefs rules backendRefs wellKnownCACertificates", 95, NULL},
    {0},
};
/* clang-format on */

#define NAMES       "a b web new ledger books vault cart key"
#define ANNOTATIONS "- - weft/gateway-scope=namespace networking.istio.io/exportTo=."

/* The names by which the bank is called. */
static const char *const bank_names[] = {LEDGER,       "ledger.bank", "ledger.mesh",
                                         "books.mesh", "vault.mesh",  "partner.example"};

enum host { BANK, THIRD, SEVERAL, SHARED, EDGE, SHOP, DOOR, HOSTS };

struct teams {
    struct server_world m;
    struct str hosts[HOSTS];
    struct random_documents random;
    struct arena arena; /* for one document and what is observed after it */
};

static void open_teams(struct teams *t)
{
    struct server_world *m = &t->m;
    struct arena *a;

    server_open(m);
    a = &m->w.arena;
    t->hosts[BANK] =
        team_host(m, "bank", "bank/ledger", team_service(m, "bank", "ledger", 8080, ""));
    t->hosts[THIRD] = team_host(m, "hr", "hr/hr", team_service(m, "hr", "hr", 8080, ""));
    t->hosts[SEVERAL] = team_host(m, "several", "hr/a,hr/b",
                                  arena_printf(a, "%s,%s", team_service(m, "hr", "a", 8080, ""),
                                               team_service(m, "hr", "b", 8081, ""))
                                      .p);
    t->hosts[SHARED] =
        team_host(m, "shared", "bank/vault,shop/cart",
                  arena_printf(a, "%s,%s", team_service(m, "bank", "vault", 9000, ""),
                               team_service(m, "shop", "cart", 9001, ""))
                      .p);
    t->hosts[EDGE] = team_host(m, "edge", "istio-system/edge",
                               team_service(m, "istio-system", "edge", 0,
                                            "\"gateway.networking.k8s.io/gateway-name\":\"edge\""));
    t->hosts[SHOP] = team_host(m, "shop", "shop/web", team_service(m, "shop", "web", 8080, ""));
    t->hosts[DOOR] = team_host(m, "door", "shop/*", team_service(m, "shop", "door", 0, ""));
    for (size_t i = 0; i < COUNT(documents); i++)
        server_apply(m, documents[i]);
    (void)server_operator(m, "shop", "edit", "shop,default");
    arena_init(&t->arena);
}

/* ---- what is observed ---- */

struct seen {
    struct self self;
    struct resources resources;
    struct catalog catalog;
};

/* The view of a host that calls every service of the bank. */
static void see(struct teams *t, enum host host, struct seen *out)
{
    struct server_state *s = &t->m.state;
    const struct catalog *all = publish_catalog(s->publish);
    struct registered *rows;
    size_t count = publish_offered(s->publish, t->hosts[host], &t->arena, &rows);
    struct map called;

    host_view_self(s, registry_host(s->registry, t->hosts[host]), STR_NONE, &t->arena, &out->self);
    out->self.services = ARENA_ARRAY(&t->arena, count, struct local_service);
    for (; out->self.service_count < count; out->self.service_count++)
        out->self.services[out->self.service_count] =
            host_view_service(s, &rows[out->self.service_count].service, &t->arena);
    map_init(&called);
    for (size_t i = 0; i < all->service_count; i++) {
        if (str_eq(all->services[i]->ns, STR("bank")))
            map_put(&called, all->services[i]->key, t);
    }
    resources_init(&out->resources);
    catalog_init(&out->catalog);
    catalog_view(all,
                 &(struct viewer){.ns = out->self.ns,
                                  .services = out->self.services,
                                  .service_count = count,
                                  .subscriptions = &called},
                 &out->resources);
    map_done(&called);
}

static void forget(struct seen *v)
{
    catalog_done(&v->catalog);
    resources_done(&v->resources);
}

static bool is_editors_name(struct str host)
{
    return (!str_has(host, '.') && !str_has(host, '*')) ||
           str_ends(host, STR(".shop.svc.cluster.local")) ||
           str_ends(host, STR(".default.svc.cluster.local"));
}

/* Is it a service with a name of the editor's, or a rule for nothing but such names? */
static bool is_editors_own(struct teams *t, struct str key, struct str json)
{
    const struct node *hosts;
    struct node *root;
    bool is = true;

    if (!text_has(key, "/shop/") && !text_has(key, "/default/"))
        return false;
    if (!str_starts(key, STR("object/")))
        return str_ends(key, STR(".svc.cluster.local")) && is_editors_name(key);
    WORLD_OK(&t->m.w, json_read(json, &t->arena, &root, &t->m.w.err));
    if (str_starts(key, STR("object/DestinationRule/")))
        return is_editors_name(node_text(root, "spec.host"));
    hosts = node_path(root, "spec.hosts");
    for (const struct node *n = hosts ? hosts->first : NULL; n; n = n->next)
        is = is && is_editors_name(n->text);
    return is && str_starts(key, STR("object/VirtualService/"));
}

static int by_text(const void *x, const void *y)
{
    return str_cmp(*(const struct str *)x, *(const struct str *)y);
}

static void print_sent(struct teams *t, const struct seen *v, struct buf *out)
{
    struct str *lines = ARENA_ARRAY(&t->arena, v->resources.by_key.count, struct str);
    const struct map_entry *e;
    size_t count = 0;

    for (size_t i = 0; (e = map_each(&v->resources.by_key, &i));) {
        struct str json = str_from(((const struct resource *)e->value)->json);

        if (!is_editors_own(t, e->key, json))
            lines[count++] = arena_printf(&t->arena, "%.*s is sent %.*s %.*s\n",
                                          STR_ARG(v->self.host), STR_ARG(e->key), STR_ARG(json));
    }
    qsort(lines, count, sizeof(*lines), by_text);
    for (size_t i = 0; i < count; i++)
        buf_add(out, lines[i]);
}

static void print_clusters(const struct weighted_cluster *list, size_t count, struct buf *out)
{
    for (size_t i = 0; i < count; i++)
        buf_printf(out, " to %.*s", STR_ARG(list[i].cluster));
}

static void print_call(const struct listener *l, const struct addr *at, struct str name,
                       struct buf *out)
{
    const struct vhost *v = l && l->http ? listener_vhost(l, name) : NULL;
    const struct tcp_route *r = l && !l->http ? route_tcp(l, at, name) : NULL;

    buf_printf(out, "a call of %.*s:%u goes", STR_ARG(name), at->port);
    for (size_t i = 0; v && i < v->route_count; i++) {
        buf_printf(out, " by the rule \"%.*s\"", STR_ARG(v->routes[i].document));
        print_clusters(v->routes[i].clusters, v->routes[i].cluster_count, out);
    }
    if (r)
        print_clusters(r->clusters, r->cluster_count, out);
    buf_addc(out, '\n');
}

static void print_gateway_calls(const struct snapshot *s, struct buf *out)
{
    static const uint16_t ports[] = {80, 443, 8080, 9000, 9001};
    static const struct str names[] = {STR_INIT("bank.test"), STR_INIT("idle.test")};

    for (size_t i = 0; i < COUNT(ports) * COUNT(names); i++) {
        const struct addr at = {.family = 4, .port = ports[i / COUNT(names)]};
        const struct listener *l = snapshot_bound(s, &at);
        struct str name = names[i % COUNT(names)];

        CHECK(l);
        print_call(l && l->reads_sni ? snapshot_chain(s, &at, name) : l, &at, name, out);
    }
}

struct lookup {
    struct addr found[COUNT(bank_names)];
};

static void on_name(void *arg, const struct compile_name *n)
{
    struct lookup *l = arg;

    for (size_t i = 0; i < COUNT(bank_names); i++) {
        if (!l->found[i].family && str_eq(n->name, str_from(bank_names[i])))
            l->found[i] = n->ip4;
    }
}

static void print_mesh_calls(const struct seen *v, const struct snapshot *s, struct buf *out)
{
    struct lookup l = {0};

    compile_names(&v->catalog, &v->self, on_name, &l);
    for (size_t i = 0; i < COUNT(bank_names); i++) {
        l.found[i].port = strstr(bank_names[i], "vault") ? 9000 : 8080;
        print_call(snapshot_outbound(s, &l.found[i]), &l.found[i], str_from(bank_names[i]), out);
    }
}

/* Every setting of the bank's clusters and of its port on the shared host, and which ports are
 * open.
 */
static void print_parts(struct teams *t, const struct snapshot *s, bool is_gateway, struct buf *out)
{
    struct node *root;
    struct buf dump;

    buf_init(&dump, TEXT_BYTES);
    snapshot_dump(s, &dump);
    WORLD_OK(&t->m.w, json_read(buf_str(&dump), &t->arena, &root, &t->m.w.err));
    for (const struct node *list = root->first; list; list = list->next) {
        for (const struct node *n = list->kind == NODE_LIST ? list->first : NULL; n; n = n->next) {
            struct str name = node_text(n, "name");

            if (str_ends(name, STR("||" LEDGER)) || str_eq(name, STR("inbound|9000||")) ||
                (!is_gateway && str_ends(name, STR("partner.example"))))
                json_write(n, 0, out);
            else if (str_starts(name, STR("inbound|")) || str_starts(name, STR("gateway_")))
                buf_add(out, name);
            else
                continue;
            buf_addc(out, '\n');
        }
    }
    buf_done(&dump);
}

static void print_calls(struct teams *t, struct seen *v, bool is_gateway, struct buf *out)
{
    struct snapshot *s;
    struct findings f;

    findings_init(&f, &t->arena);
    CHECK_INT(catalog_read(&v->resources, &v->catalog, &f), 0);
    s = compile(&v->catalog, &v->self, NULL, &f);
    CHECK(s);
    buf_printf(out, "on the host %.*s:\n", STR_ARG(v->self.host));
    if (is_gateway)
        print_gateway_calls(s, out);
    else
        print_mesh_calls(v, s, out);
    print_parts(t, s, is_gateway, out);
    snapshot_unref(s);
}

static void print_secrets(const struct seen *v, struct buf *out)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&v->resources.by_key, &i));) {
        if (strstr(((const struct resource *)e->value)->json, "SECRET"))
            buf_printf(out, "%.*s gets the secret of %.*s\n", STR_ARG(v->self.host),
                       STR_ARG(e->key));
    }
}

static void observe(struct teams *t, struct buf *out)
{
    WORLD_OK(&t->m.w, publish_now(t->m.state.publish, &t->m.w.err));
    buf_clear(out);
    for (enum host host = 0; host < HOSTS; host++) {
        struct seen v;

        see(t, host, &v);
        if (host <= SEVERAL)
            print_sent(t, &v, out);
        if (host >= THIRD && host <= EDGE)
            print_calls(t, &v, host == EDGE, out);
        if (host >= SHOP)
            print_secrets(&v, out);
        forget(&v);
    }
    CHECK(!out->failed);
}

/* ---- what the editor does ---- */

/* Register shop's service with the labels of its WorkloadGroup, as the agent would. */
static void follow_group(struct teams *t)
{
    const struct object *o = t->m.change.objects.items[0];
    const struct workload_group *g = o->spec;
    const struct labels *l = g->metadata.labels.count ? &g->metadata.labels : &g->template.labels;
    const struct label one = l->count ? l->items[0] : (struct label){STR("app"), STR("web")};

    WORLD_OK(&t->m.w, publish_now(t->m.state.publish, &t->m.w.err));
    CHECK_INT(team_offer(
                  &t->m, t->hosts[SHOP],
                  arena_printf(&t->arena,
                               "{\"namespace\":\"shop\",\"name\":\"web\",\"account\":\"web\","
                               "\"port\":8080,\"servicePort\":8080,\"labels\":{\"%.*s\":\"%.*s\"}}",
                               STR_ARG(one.key), STR_ARG(one.value))
                      .p),
              1);
}

static bool is_for_admins(const struct kind *k)
{
    return k->id == KIND_MESH_CONFIG || k->id == KIND_MESH_NETWORKS || k->id == KIND_PROXY_CONFIG ||
           k->id == KIND_IDENTITY_PROVIDER || k->id == KIND_GATEWAY_CLASS;
}

/* Returns false if no document of the kind was accepted. */
static bool apply_one(struct teams *t, const struct kind *k, struct buf *text)
{
    struct random_documents *g = &t->random;

    g->table = k->is_translated ? route_words : words;
    for (unsigned i = 0; i < (is_for_admins(k) ? ATTEMPTS / 20 : ATTEMPTS); i++) {
        struct str ns = random_word(g, "shop shop shop shop shop shop default bank istio-system"),
                   name = random_word(g, k->id == KIND_WORKLOAD_GROUP ? "web web cart" : NAMES);

        arena_done(&t->arena);
        buf_clear(text);
        random_document(g, k, ns, name, random_word(g, ANNOTATIONS), &t->arena, text);
        change_init(&t->m.change, &t->arena);
        t->m.change.namespaces = STR("shop,default");
        if (server_commit(&t->m, arena_str(&t->arena, buf_str(text)).p) != CHANGE_DONE)
            continue;
        if (k->id == KIND_WORKLOAD_GROUP)
            follow_group(t);
        return true;
    }
    return false;
}

static void compare(struct str before, struct str after, unsigned seed, struct str document)
{
    struct str was = STR_NONE, is = STR_NONE;

    if (str_eq(before, after))
        return;
    while (str_eq(was, is) && (before.n || after.n)) {
        was = is = STR_NONE;
        (void)str_next(&before, '\n', &was);
        (void)str_next(&after, '\n', &is);
    }
    fail_msg("seed %u: after\n%.*s\nthe line\n%.*s\nhas become\n%.*s", seed, STR_ARG(document),
             STR_ARG(was), STR_ARG(is));
}

/* Kinds that affect other hosts come several times in a round. */
static unsigned turns_of(const struct kind *k)
{
    static const unsigned turns[KIND_COUNT] = {
        [KIND_VIRTUAL_SERVICE] = 8, [KIND_HTTP_ROUTE] = 8, [KIND_DESTINATION_RULE] = 3,
        [KIND_SERVICE_ENTRY] = 3,   [KIND_SERVICE] = 3,    [KIND_WORKLOAD_GROUP] = 3};

    return MAX(turns[k->id], 1);
}

static void run_seed(unsigned seed, unsigned accepted[KIND_COUNT])
{
    struct teams t = {.random = {.state = seed}};
    struct buf before, after, text;
    const struct kind *k;

    buf_init(&before, TEXT_BYTES);
    buf_init(&after, TEXT_BYTES);
    buf_init(&text, TEXT_BYTES);
    open_teams(&t);
    observe(&t, &before);
    CHECK(
        text_has(buf_str(&before), "a call of ledger.mesh:8080 goes by the rule \"\" to outbound"));
    CHECK(text_has(buf_str(&before), "a call of bank.test:8080 goes to outbound|8080||" LEDGER));
    CHECK(text_has(buf_str(&before), "{\"name\":\"outbound|8080||" LEDGER));
    CHECK(!text_has(buf_str(&before), "gets the secret"));
    for (size_t i = 0; i < (size_t)ROUNDS * KIND_COUNT && (k = kind_at(i % KIND_COUNT)); i++) {
        for (unsigned turn = 0; turn < turns_of(k) && apply_one(&t, k, &text); turn++) {
            accepted[k->id]++;
            observe(&t, &after);
            compare(buf_str(&before), buf_str(&after), seed, buf_str(&text));
        }
    }
    arena_done(&t.arena);
    server_close(&t.m);
    buf_done(&text);
    buf_done(&after);
    buf_done(&before);
}

TEST_WITH_MODULES(no_document_of_an_editor_reaches_another_team)
{
    unsigned accepted[KIND_COUNT] = {0};
    uint64_t seeds = SEEDS;
    const struct kind *k;

    CHECK(!getenv("SEEDS") || str_uint(str_from(getenv("SEEDS")), 1, 100000, &seeds));
    for (unsigned seed = 1; seed <= seeds; seed++)
        run_seed(seed, accepted);
    for (size_t i = 0; (k = kind_at(i)); i++) {
        if (is_for_admins(k) ? accepted[k->id] > 0
                             : accepted[k->id] < seeds * ROUNDS * turns_of(k) / 2)
            fail_msg("%u documents of the kind %s were accepted", accepted[k->id], k->name);
    }
}

/* Random documents seldom have both the gateway and a rule for connections. */
TEST_WITH_MODULES(a_tcp_rule_of_an_editor_takes_only_its_own_names_of_a_shared_server)
{
    static const char route[] = NETWORKING("VirtualService", IN("shop", "aa"),
                                           "{hosts: [shop.test], gateways: [istio-system/shared], "
                                           "tcp: [{match: [{port: 8080}], " TO("web") "}]}");
    struct teams t = {0};
    struct buf before, after;

    buf_init(&before, TEXT_BYTES);
    buf_init(&after, TEXT_BYTES);
    open_teams(&t);
    observe(&t, &before);
    change_init(&t.m.change, &t.arena);
    t.m.change.namespaces = STR("shop,default");
    CHECK_INT(server_commit(&t.m, route), CHANGE_DONE);
    observe(&t, &after);
    compare(buf_str(&before), buf_str(&after), 0, str_from(route));
    arena_done(&t.arena);
    server_close(&t.m);
    buf_done(&after);
    buf_done(&before);
}
