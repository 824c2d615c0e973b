/* Generated documents of every kind pass the server's whole path, which no other test does with
 * several teams: decoding, confinement, derivation, analysis, the preview and compilation.
 *
 * A mesh has three teams, a shared gateway and one of a team. Each episode begins without
 * documents, because some mistakes need few of them, and favours a few kinds, because others need
 * documents that refer to each other. An administrator or an editor previews each document and
 * applies it.
 *
 * The sanitizers and the bounds of arrays do most of the checking. Besides, no request may fail
 * with a server error, a preview must end as the change does, every host's rules must compile, and
 * calls must get the same predictions alone and together. Last, the test fails unless each stage
 * has had work.
 *
 * SEEDS=N in the environment runs more seeds. */
#include "cmd/server/explain/compiled_views.h"
#include "cmd/server/explain/explain.h"
#include "mesh/base/bounded.h"
#include "mesh/compile/compile.h"
#include "mesh/document/derivation.h"
#include "test/unit/fixtures/random_document.h"
#include "test/unit/fixtures/team_world.h"

#define SEEDS      2
#define STEPS      10 /* of an episode */
#define TRIES      4  /* to get a document accepted */
#define ATTEMPTS   40 /* to generate a valid document */
#define REPAIRS    12 /* rounds for one attempt */
#define TEXT_BYTES (8u << 20)

#define LEDGER     "ledger.bank.svc.cluster.local"
#define WEB        "web.shop.svc.cluster.local"
#define NAMESPACES "shop shop bank hr istio-system"
#define KEY_SET                                                                                    \
    "{\"keys\":[{\"kty\":\"EC\",\"crv\":\"P-256\","                                                \
    "\"x\":\"axfR8uEsQkf4vOblY6RA8ncDfYEt6zOg9KE5RdiYwpY\","                                       \
    "\"y\":\"T-NC4v4af5uO5-tKfA-eFivOM1drMV7Oy7ZAaDe_UfU\"}]}"

/* clang-format off */
/* The server must have nothing to fetch, so there is no ACME and no login. */
static const struct field_words words[] = {
    {"acme login jwksUri jwks_uri", 0, NULL},
    {"jwks",       100, KEY_SET},
    {"issuer",     100, "https://a.test https://b.test"},
    {"hosts",       90, "web " WEB " " WEB " " LEDGER " partner.example *.example * */* ./* *.test a.test a.test b.test "
                        "shop/a.test"},
    {"host service", 90, "web " WEB " " WEB " " LEDGER " partner.example"},
    {"exportTo",    15, ". * shop bank"},
    {"namespace sourceNamespace namespaces notNamespaces", 15, NAMESPACES},
    {"address",     95, "192.0.2.7 192.0.2.8 10.0.0.1 2001:db8::1"},
    {"addresses destinationSubnets bind clusterIP", 15, "10.0.0.1 192.0.2.7 192.0.2.0/24 None"},
    {"number port targetPort portLevelMtls", 70, "80 443 8080 8080 9000"},
    {"ports",       70, "80 443 8080 9000"},
    {"labels matchLabels selector sourceLabels", 60, "app=web app=edge app=edge app=door app=ledger version=v1"},
    {"name",        70, "a b http v1 web edge"},
    {"subset",      10, "a v1"},
    {"credentialName", 30, "a b"},
    {"serverCertificate privateKey", 80, "/a /b"},
    {"key",         70, "connection.sni request.headers[a] request.auth.claims[a] source.namespace"},
    {"values",      90, "a.test b.test *.test shop"},
    {"url",         90, "file:///a.wasm"},
    {"inlineCode",  90, "return"},
    {"protocol",    95, NULL},
    {"http tcp tls resolution endpoints trafficPolicy subsets mtls mode rules action from source "
     "egress jwtRules limits registry username password", 70, NULL},
    {"targetRef targetRefs", 5, NULL},
    {0},
};

static const struct field_words gateway_words[] = {
    {"protocol",   100, "HTTP HTTP HTTPS HTTPS HTTPS TLS TCP"},
    {"number",     100, "80 443 443 9000"},
    {"name",       100, "a b c d e f g h"},
    {"hosts",      100, "a.test a.test b.test *.test * shop/a.test bank/*.test"},
    {"selector",    90, "app=edge app=edge app=door"},
    {"bind",         5, "10.0.0.4 unix:///a"},
    {"serverCertificate privateKey caCertificates", 90, "/a /b"},
    {"credentialName credentialNames", 10, "a b"},
    {"tls mode",    70, NULL},
    {0},
};

static const struct field_words service_route_words[] = {
    {"hosts",      100, "a.test a.test b.test *.test " WEB " " WEB " " LEDGER " partner.example"},
    {"sniHosts",   100, "a.test b.test partner.example " WEB},
    {"gateways",    60, "istio-system/a istio-system/a istio-system/b mesh"},
    {"host",       100, "web " WEB " " WEB " " LEDGER " partner.example"},
    {"number port", 50, "80 443 8080 8080"},
    {"weight",     100, "50 100"},
    {"subset",      10, "a v1"},
    {"exportTo",    10, ". * istio-system"},
    {"status redirectCode httpStatus", 60, "301 403 503"},
    {"http route destination", 90, NULL},
    {"redirect directResponse delegate", 5, NULL},
    {0},
};

/* For the Gateway API. Two blanks stand for an empty word. */
static const struct field_words route_words[] = {
    {"hostnames hostname", 50, "a.test a.test b.test *.test"},
    {"name",        95, "edge edge edge door web ledger"},
    {"sectionName",  5, "edge web"},
    {"namespace",   60, NAMESPACES " istio-system"},
    {"group",       10, "gateway.networking.k8s.io   "},
    {"kind",        10, "Service Gateway HTTPRoute Secret"},
    {"port",        70, "80 443 8080 8080"},
    {"key",        100, "kubernetes.io/metadata.name kubernetes.io/metadata.name team"},
    {"values",      90, NAMESPACES},
    {"matchLabels", 10, "team=a kubernetes.io/metadata.name=shop"},
    {"parentRefs rules backendRefs allowedRoutes namespaces from selector matchExpressions", 90, NULL},
    {0},
};

#define TEXTS "a b x-a GET /a /a/* /b/{*} a.test 10.0.0.0/8 192.0.2.7 8080 5xx shop cluster.local/ns/shop/sa/web " \
              "spiffe://cluster.local/ns/bank/sa/ledger 127.0.0.1:8080 1s YWJj true"
#define ANNOTATIONS "- - - weft/gateway-scope=namespace istio.io/dry-run=true"

static const enum kind_id themes[][5] = {
    {KIND_KUBERNETES_GATEWAY, KIND_KUBERNETES_GATEWAY, KIND_HTTP_ROUTE, KIND_HTTP_ROUTE, KIND_NAMESPACE},
    {KIND_KUBERNETES_GATEWAY, KIND_GRPC_ROUTE, KIND_TLS_ROUTE, KIND_TCP_ROUTE, KIND_REFERENCE_GRANT},
    {KIND_KUBERNETES_GATEWAY, KIND_HTTP_ROUTE, KIND_BACKEND_TLS_POLICY, KIND_CREDENTIAL, KIND_SERVICE_ENTRY},
    {KIND_GATEWAY, KIND_VIRTUAL_SERVICE, KIND_VIRTUAL_SERVICE, KIND_AUTHORIZATION_POLICY, KIND_RATE_LIMIT},
    {KIND_SERVICE_ENTRY, KIND_SERVICE, KIND_VIRTUAL_SERVICE, KIND_DESTINATION_RULE, KIND_SIDECAR},
    {KIND_GATEWAY, KIND_AUTHORIZATION_POLICY, KIND_AUTHORIZATION_POLICY, KIND_PEER_AUTHENTICATION,
     KIND_REQUEST_AUTHENTICATION},
};

/* What shows that a stage has had work. */
enum stage {
    INVALID, CONFINED, EDITED, DELETED, DERIVED, SHARED, ANALYZED, HOSTS_CHANGED, PORTS_OPENED,
    CALLS_ALLOWED, CALLS_REFUSED, CHAINS, GATEWAY_ROUTES, POLICIES, STAGES
};

static const char *const stage_names[STAGES] = {
    "documents that do not decode", "documents beyond a team's namespace", "changes of editors", "deletions",
    "derived documents", "Gateways that admit several namespaces", "findings of the analysis",
    "hosts in previews", "ports in previews", "allowed calls", "refused calls", "TLS servers of gateways",
    "virtual hosts of gateways", "listeners with policies",
};
/* clang-format on */

static const char *const teams[] = {"shop", "bank", "hr"};
static const char *const called[] = {WEB, LEDGER, "hr.hr.svc.cluster.local", "partner.example"};

enum host { SHOP, BANK, SEVERAL, EDGE, DOOR, HOSTS };

struct tally {
    size_t stages[STAGES], kinds[KIND_COUNT];
    size_t tried, accepted; /* of the documents that decode */
};

struct mesh {
    struct server_world m;
    struct str hosts[HOSTS];
    struct snapshot *rules[HOSTS];
    struct sender editors[COUNT(teams)];
    struct random_documents random;
    struct arena arena; /* of one step */
    struct tally *tally;
};

static void open_mesh(struct mesh *t)
{
    struct server_world *m = &t->m;

    server_open(m);
    t->hosts[SHOP] = team_host(m, "shop", "shop/web",
                               team_service(m, "shop", "web", 8080, "\"version\":\"v1\""));
    t->hosts[BANK] =
        team_host(m, "bank", "bank/ledger", team_service(m, "bank", "ledger", 8080, ""));
    t->hosts[SEVERAL] =
        team_host(m, "several", "hr/hr,shop/web",
                  arena_printf(&m->w.arena, "%s,%s", team_service(m, "hr", "hr", 9000, ""),
                               team_service(m, "shop", "web", 8080, ""))
                      .p);
    t->hosts[EDGE] = team_host(m, "edge", "istio-system/edge",
                               team_service(m, "istio-system", "edge", 0,
                                            "\"gateway.networking.k8s.io/gateway-name\":\"edge\""));
    t->hosts[DOOR] = team_host(m, "door", "shop/door", team_service(m, "shop", "door", 0, ""));
    for (size_t i = 0; i < COUNT(teams); i++)
        t->editors[i] = server_operator(m, teams[i], "edit", teams[i]);
    arena_init(&t->arena);
}

static void close_mesh(struct mesh *t)
{
    for (size_t i = 0; i < HOSTS; i++)
        snapshot_unref(t->rules[i]);
    arena_done(&t->arena);
    server_close(&t->m);
}

/* ---- documents ---- */

/* The node that a finding points to, or the nearest one above it. */
static struct node *node_of(struct node *n, struct str pointer)
{
    struct str step;
    uint64_t i;

    for (pointer = str_sub(pointer, 1, pointer.n); str_next(&pointer, '/', &step);) {
        struct node *next = n->kind == NODE_LIST && str_uint(step, 0, SIZE_MAX, &i)
                                ? node_at(n, i)
                                : node_get(n, step);

        if (!next)
            break;
        n = next;
    }
    return n;
}

static void remove_node(struct node *n)
{
    struct node *parent = n->parent, *child = parent->first, *next;

    parent->first = parent->last = NULL;
    parent->count = 0;
    for (; child; child = next) {
        next = child->next;
        if (child != n)
            node_append(parent, child);
    }
}

/* Remove what the decoder objects to. Returns false if it objects to the whole. */
static bool repair(struct mesh *t, const struct findings *f, struct buf *text)
{
    struct node *root, **wrong = ARENA_ARRAY(&t->arena, f->errors, struct node *);
    size_t count = 0;

    WORLD_OK(&t->m.w,
             json_read(arena_str(&t->arena, buf_str(text)), &t->arena, &root, &t->m.w.err));
    for (const struct finding *x = f->first; x; x = x->next) {
        struct node *n = x->severity == SEVERITY_ERROR ? node_of(root, x->pointer) : root;

        if (n != root && n->parent != root)
            NEXT_SLOT(wrong, count, f->errors) = n;
    }
    for (size_t i = 0; i < count; i++)
        remove_node(wrong[i]);
    buf_clear(text);
    json_write(root, 0, text);
    return count > 0;
}

static bool make_valid(struct mesh *t, struct buf *text)
{
    for (unsigned round = 0; round < REPAIRS; round++) {
        struct object_list list = {0};
        struct findings f;

        findings_init(&f, &t->arena);
        if (documents_parse(buf_str(text), STR("a"), SYNTAX_JSON, &t->arena, &list, &f) == 0)
            return true;
        if (!repair(t, &f, text))
            break;
    }
    return false;
}

static struct str name_for(struct random_documents *g, const struct kind *k)
{
    if (k->id == KIND_MESH_CONFIG || k->id == KIND_MESH_NETWORKS)
        return STR("default");
    return random_word(g, k->id == KIND_KUBERNETES_GATEWAY ? "edge edge door" : "a a b web");
}

/* One in ten is left as it was generated, which is rarely valid. */
static const char *generate(struct mesh *t, const struct kind *k, struct str ns)
{
    struct random_documents *g = &t->random;
    const bool is_repaired = random_below(g, 10) > 0;
    struct buf text;
    struct str made;

    g->table = k->is_translated                ? route_words
               : k->id == KIND_GATEWAY         ? gateway_words
               : k->id == KIND_VIRTUAL_SERVICE ? service_route_words
                                               : words;
    buf_init(&text, TEXT_BYTES);
    for (unsigned i = 0; i == 0 || (is_repaired && !make_valid(t, &text) && i < ATTEMPTS); i++) {
        g->percent = 5 + random_below(g, 40);
        g->most = 1 + random_below(g, 3);
        buf_clear(&text);
        random_document(g, k, ns, name_for(g, k), random_word(g, ANNOTATIONS), &t->arena, &text);
    }
    made = arena_str(&t->arena, buf_str(&text));
    buf_done(&text);
    return made.p;
}

/* ---- changes ---- */

static struct response ask(struct mesh *t, struct sender who, const char *method, const char *path,
                           const char *body)
{
    const struct response r = server_call(&t->m, who, method, path, body);

    if (r.status >= 500 || !r.body)
        fail_msg("%s %s\n%s\n%.*s", method, path, body ? body : "", STR_ARG(r.text));
    return r;
}

static size_t count_at(const struct node *n, const char *path)
{
    n = node_path(n, path);
    return n ? n->count : 0;
}

/* Preview the change and make it. Returns the status. */
static int64_t change(struct mesh *t, struct sender who, const char *query, const char *text)
{
    size_t *stages = t->tally->stages;
    const struct response
        preview = ask(t, who, "POST",
                      arena_printf(&t->arena, "/v1/apply?dryRun=true&hosts=all&%s", query).p, text),
        done = ask(t, who, "POST", arena_printf(&t->arena, "/v1/apply?%s", query).p, text);

    if (preview.status != done.status)
        fail_msg("%s\n%.*s\n%.*s", text, STR_ARG(preview.text), STR_ARG(done.text));
    stages[HOSTS_CHANGED] += count_at(preview.body, "hosts");
    stages[PORTS_OPENED] += count_at(preview.body, "ports.affected");
    stages[SHARED] += count_at(node_first(preview.body, "results"), "admits") > 1;
    return done.status;
}

static bool decodes(struct mesh *t, const char *text)
{
    struct object_list list = {0};
    struct findings f;

    findings_init(&f, &t->arena);
    return documents_parse(str_from(text), STR("a"), SYNTAX_JSON, &t->arena, &list, &f) == 0;
}

static bool is_for_root(const struct kind *k)
{
    return k->id == KIND_MESH_CONFIG || k->id == KIND_MESH_NETWORKS ||
           k->id == KIND_IDENTITY_PROVIDER;
}

/* Returns false if nothing has changed. */
static bool apply_one(struct mesh *t, const struct kind *k)
{
    struct random_documents *g = &t->random;
    const bool is_gateway = k->id == KIND_GATEWAY || k->id == KIND_KUBERNETES_GATEWAY;
    const bool is_root = is_for_root(k) || random_below(g, 4) > 0;
    const size_t team = random_below(g, COUNT(teams));
    const struct str ns = !is_root ? str_from(teams[team])
                          : is_for_root(k) || (is_gateway && random_below(g, 3))
                              ? STR("istio-system")
                              : random_word(g, NAMESPACES);
    const struct sender who = is_root ? SENDER_ROOT : t->editors[team];
    const char *text = generate(t, k, ns);
    const int64_t status = change(t, who, "diff=true", text);
    struct tally *tally = t->tally;

    if (!decodes(t, text)) {
        CHECK(status >= 400);
        tally->stages[INVALID]++;
        return false;
    }
    tally->tried++;
    tally->stages[CONFINED] += status == 403;
    if (status != 200)
        return false;
    tally->accepted++;
    tally->kinds[k->id]++;
    tally->stages[EDITED] += !is_root;
    if (random_below(g, 8) == 0)
        tally->stages[DELETED] += change(t, who, "delete=true", text) == 200;
    return true;
}

/* ---- what follows from the documents ---- */

static void analyze(struct mesh *t)
{
    const size_t team = random_below(&t->random, COUNT(teams));
    const struct response r = ask(t, SENDER_ROOT, "GET", "/v1/analysis", NULL);

    CHECK_INT(r.status, 200);
    t->tally->stages[ANALYZED] += count_at(r.body, "warnings");
    t->tally->stages[DERIVED] += derivation_documents(publish_derivation(t->m.state.publish)).count;
    CHECK_INT(ask(t, t->editors[team], "GET", "/v1/analysis", NULL).status, 200);
}

static void count_listeners(struct mesh *t, const struct snapshot *s)
{
    for (size_t i = 0; i < s->listener_count; i++) {
        const struct listener *l = s->listeners[i];

        t->tally->stages[CHAINS] += l->is_chain;
        t->tally->stages[POLICIES] += l->policy_count > 0;
        if (l->kind == LISTENER_GATEWAY && l->http)
            t->tally->stages[GATEWAY_ROUTES] += l->http->vhost_count;
    }
}

/* The host calls every service. Its rules must not depend on those that it has had before. */
static void compile_host(struct mesh *t, enum host host)
{
    struct server_state *s = &t->m.state;
    const struct catalog *all = publish_catalog(s->publish);
    struct snapshot *next;
    struct map services = {0};
    struct host_view v;
    struct findings f;
    struct buf dumps[2];

    for (size_t i = 0; i < all->service_count; i++)
        map_put(&services, all->services[i]->key, t);
    WORLD_OK(&t->m.w, host_view_make_calling(s, all, registry_host(s->registry, t->hosts[host]),
                                             STR_NONE, &services, &v, &t->m.w.err));
    findings_init(&f, &t->arena);
    next = compile(&v.catalog, &v.self, t->rules[host], &f);
    CHECK(next);
    snapshot_unref(t->rules[host]);
    t->rules[host] = next;
    count_listeners(t, next);
    for (size_t i = 0; i < COUNT(dumps); i++) {
        buf_init(&dumps[i], TEXT_BYTES);
        snapshot_dump(i ? next : v.rules, &dumps[i]);
    }
    CHECK(!dumps[0].failed && str_eq(buf_str(&dumps[0]), buf_str(&dumps[1])));
    for (size_t i = 0; i < COUNT(dumps); i++)
        buf_done(&dumps[i]);
    host_view_done(&v);
    map_done(&services);
}

static struct str predict(struct mesh *t, struct compiled_views *views,
                          const struct recorded_call *call)
{
    struct prediction p;

    WORLD_OK(&t->m.w, explain_predict(views, call, &t->arena, &p, &t->m.w.err));
    t->tally->stages[p.is_refused ? CALLS_REFUSED : CALLS_ALLOWED]++;
    return arena_printf(&t->arena, "%d %.*s; %.*s; %.*s", p.is_refused, STR_ARG(p.result),
                        STR_ARG(p.document), STR_ARG(p.endpoints));
}

static void predict_calls(struct mesh *t, enum host host)
{
    struct server_state *s = &t->m.state;
    struct compiled_views alone = {.server = s,
                                   .all = publish_catalog(s->publish),
                                   .derivation = publish_derivation(s->publish)},
                          together = alone;
    struct recorded_call calls[COUNT(called) + 1];

    for (size_t i = 0; i < COUNT(calls); i++) {
        const bool is_out = i < COUNT(called);

        calls[i] = (struct recorded_call){
            .host = registry_host(s->registry, t->hosts[is_out ? host : EDGE]),
            .side = is_out ? LISTENER_OUTBOUND : LISTENER_GATEWAY,
            .service = is_out ? str_from(called[i]) : STR_NONE,
            .to = {.family = 4, .port = !is_out || random_below(&t->random, 2) ? 80 : 8080},
            .authority = str_from(is_out ? called[i] : "a.test"),
            .method = STR("GET"),
            .path = STR("/a")};
        explain_expect(&together, &calls[i], &t->arena);
    }
    for (size_t i = 0; i < COUNT(calls); i++)
        CHECK_STR(predict(t, &together, &calls[i]), predict(t, &alone, &calls[i]).p);
    CHECK(together.by_key.count <= HOSTS); /* besides the one that all calls share */
    compiled_views_done(&together);
    compiled_views_done(&alone);
}

/* Without a theme, the kinds take turns. */
static void run_episode(struct mesh *t, const enum kind_id *theme, size_t *turn)
{
    struct random_documents *g = &t->random;

    for (unsigned step = 0; step < STEPS; step++) {
        const struct kind *k = theme && (step == 0 || random_below(g, 5))
                                   ? kind_get(theme[step ? random_below(g, COUNT(*themes)) : 0])
                                   : kind_at((*turn)++ % KIND_COUNT);

        arena_done(&t->arena);
        for (unsigned i = 0; i < TRIES && !apply_one(t, k); i++)
            continue;
        WORLD_OK(&t->m.w, publish_now(t->m.state.publish, &t->m.w.err));
        analyze(t);
        compile_host(t, EDGE);
        compile_host(t, (enum host)random_below(g, HOSTS));
        predict_calls(t, (enum host)random_below(g, EDGE));
    }
    CHECK_INT(ask(t, SENDER_ROOT, "POST", "/v1/revisions/0/rollback?openAccess=true", NULL).status,
              200);
}

static void run_seed(unsigned seed, struct tally *tally)
{
    struct mesh t = {.random = {.state = seed, .texts = TEXTS}, .tally = tally};
    size_t turn = 0;

    open_mesh(&t);
    for (size_t i = 0; i < 4 * COUNT(themes); i++)
        run_episode(&t, themes[i % COUNT(themes)], &turn);
    while (turn < 4 * KIND_COUNT)
        run_episode(&t, NULL, &turn);
    close_mesh(&t);
}

TEST(generated_documents_pass_the_whole_server)
{
    struct tally tally = {0};
    uint64_t seeds = SEEDS;

    CHECK(!getenv("SEEDS") || str_uint(str_from(getenv("SEEDS")), 1, 100000, &seeds));
    for (unsigned seed = 1; seed <= seeds; seed++)
        run_seed(seed, &tally);
    for (size_t i = 0; i < STAGES; i++) {
        if (tally.stages[i] == 0)
            fail_msg("there were no %s", stage_names[i]);
    }
    for (size_t i = 0; i < KIND_COUNT; i++) {
        if (tally.kinds[kind_at(i)->id] == 0)
            fail_msg("no document of the kind %s was accepted", kind_at(i)->name);
    }
    CHECK(3 * tally.accepted > 2 * tally.tried);
}
