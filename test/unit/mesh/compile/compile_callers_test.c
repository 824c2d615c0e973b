/* Several services on a host, each with callers of its own: what rules come to for each of them. */
#include "test/unit/fixtures/compile_docs.h"

/* shop and jobs say who they are; `b` is called. */
static void start_callers(struct world *w)
{
    struct local_service *s;

    start(w);
    s = world_local(w, "default", "shop", 8081, "HTTP", "app=shop");
    s->calls = (struct caller_key){
        .is_set = true, .has_user = true, .user = 1001, .user_name = STR("shop")};
    s = world_local(w, "batch", "jobs", 8082, "HTTP", "app=jobs");
    s->calls = (struct caller_key){.is_set = true, .unit = STR("jobs.service")};
}

/* What the callers of the n-th service go by, where `routes` does not say otherwise. */
static const char *routes_from(struct world *w, size_t n, const char *host)
{
    struct snapshot *all = w->s;
    const char *text;

    w->s = all->callers[n].rules;
    text = world_routes(w, B, host);
    w->s = all;
    return text;
}

TEST(callers_of_a_service_have_its_identity_and_labels)
{
    struct world w;
    const struct listener *l;

    start_callers(&w);
    world_compile(&w);
    CHECK_INT(w.s->caller_count, 2);
    CHECK_STR(w.s->callers[0].identity, "spiffe://cluster.local/ns/default/sa/shop");
    CHECK_STR(w.s->callers[1].identity, "spiffe://cluster.local/ns/batch/sa/jobs");
    CHECK_INT(w.s->callers[0].who.user, 1001);
    CHECK_STR(w.s->callers[1].who.unit, "jobs.service");
    l = snapshot_outbound(w.s->callers[1].rules, &world_listener(&w, B)->at);
    CHECK_STR(l->identity, "spiffe://cluster.local/ns/batch/sa/jobs");
    CHECK_STR(l->workload, "jobs");
    CHECK_STR(l->workload_ns, "batch");
    CHECK_STR(l->app, "jobs");
    CHECK(!snapshot_inbound(w.s->callers[1].rules, 8082)); /* that is served once */
    CHECK(snapshot_inbound(w.s, 8082));
    world_done(&w);
}

TEST(the_default_caller_is_the_host)
{
    struct world w;

    start_callers(&w);
    world_compile(&w);
    CHECK_STR(world_listener(&w, B)->identity, "spiffe://cluster.local/ns/default/sa/host-01HOST");
    CHECK_STR(world_listener(&w, B)->workload, "vm1");
    w.self.service_count = 1; /* even where only one service stands here */
    world_compile(&w);
    CHECK_INT(w.s->caller_count, 1);
    CHECK_STR(world_listener(&w, B)->identity, "spiffe://cluster.local/ns/default/sa/host-01HOST");
    w.locals[0].calls = (struct caller_key){0}; /* as ever: all calls are the one service's */
    world_compile(&w);
    CHECK_INT(w.s->caller_count, 0);
    CHECK_STR(world_listener(&w, B)->identity, "spiffe://cluster.local/ns/default/sa/shop");
    world_done(&w);
}

TEST(rules_choose_by_labels_and_namespace_of_the_service_that_calls)
{
    struct world w;

    start_callers(&w);
    destination_rule(&w, "default", "subsets", 1,
                     "{host: b, subsets: [{name: v1, labels: {version: v1}}, {name: v2, labels: "
                     "{version: v2}}]}");
    rules(
        &w,
        "  - match: [{sourceLabels: {app: shop}}]\n    route: [{destination: {host: b, subset: "
        "v1}}]\n"
        "  - match: [{sourceNamespace: batch}]\n    route: [{destination: {host: b, subset: v2}}]\n"
        "  - route: [{destination: {host: b}}]\n");
    world_compile(&w);
    CHECK_TEXT(routes_from(&w, 0, "b"), "80|v1|b.default");
    CHECK_TEXT(routes_from(&w, 1, "b.default"), "80|v2|b.default");
    CHECK_TEXT(world_routes(&w, B, "b"), "80||b.default");
    CHECK_TEXT(routes_from(&w, 1, "b"), "none"); /* another namespace has its own short names */
    world_done(&w);
}

TEST(people_have_the_identity_and_the_routes_of_the_host)
{
    const struct listener *l;
    struct world w;

    start(&w);
    (void)world_local(&w, "default", "shop", 8081, "HTTP", "app=shop");
    rules(&w, "  - match: [{sourceLabels: {app: shop}}]\n    directResponse: {status: 418}\n"
              "  - route: [{destination: {host: b}}]\n");
    world_compile(&w);
    CHECK_INT(compile_people(w.s, &w.c, &w.self, NULL, false, &w.f), 0);
    CHECK(w.s->sets_people_apart && w.s->caller_count == 0);
    world_compile(&w);
    CHECK_INT(compile_people(w.s, &w.c, &w.self, NULL, true, &w.f), 0);
    CHECK_STR(world_listener(&w, B)->identity, "spiffe://cluster.local/ns/default/sa/shop");
    l = snapshot_outbound(w.s->callers[0].rules, &world_listener(&w, B)->at);
    CHECK_STR(l->identity, "spiffe://cluster.local/ns/default/sa/host-01HOST");
    CHECK_STR(l->workload, "vm1");
    CHECK_TEXT(routes_from(&w, 0, "b"), "80||b.default");
    CHECK(strcmp(world_routes(&w, B, "b"), "80||b.default") != 0);
    world_done(&w);
}

static struct cluster *cluster_from(const struct world *w, size_t n)
{
    return map_get(&w->s->callers[n].rules->by_cluster, STR("outbound|80||" B_HOST));
}

/* Connections, limits and health of a cluster go by its name. */
TEST(callers_share_a_cluster_unless_their_rules_differ)
{
    static const char name[] = "outbound|80||" B_HOST "|from batch/jobs.batch.svc.cluster.local";
    struct world w;
    const struct cluster *before;

    start_callers(&w);
    world_compile(&w);
    CHECK(cluster_from(&w, 0) == world_cluster(&w, "80||b.default"));
    CHECK(cluster_from(&w, 1) == world_cluster(&w, "80||b.default"));
    destination_rule(&w, "batch", "few", 1,
                     "{host: b.default.svc.cluster.local, trafficPolicy: {connectionPool: {tcp: "
                     "{maxConnections: 3}}}}");
    world_compile(&w);
    CHECK(cluster_from(&w, 0) == world_cluster(&w, "80||b.default"));
    CHECK_INT(world_cluster(&w, "80||b.default")->limits.connections, 0);
    CHECK_INT(cluster_from(&w, 1)->limits.connections, 3);
    CHECK_STR(cluster_from(&w, 1)->name, name);
    CHECK_STR(cluster_from(&w, 1)->endpoints->cluster, name);
    CHECK_INT(cluster_from(&w, 1)->endpoints->count, 2);
    /* where workers look for it */
    CHECK(snapshot_cluster(w.s, str_from(name)) == cluster_from(&w, 1));
    before = cluster_from(&w, 1);
    world_compile(&w);
    CHECK(cluster_from(&w, 1) == before); /* the same again is shared */
    world_done(&w);
}

static void note_name(void *arg, const struct compile_name *n)
{
    struct world *w = arg;

    if (!str_has(n->name, '.'))
        buf_printf(&w->text, "%.*s=%.*s ", STR_ARG(n->name), STR_ARG(n->service_key));
}

static void note_address(void *arg, const struct cidr *block, uint16_t port)
{
    struct world *w = arg;
    char text[ADDR_TEXT_MAX];

    buf_printf(&w->text, "%s:%u ", addr_format_ip(&block->base, text), port);
}

/* Nobody who is asked for a name knows who asks. */
TEST(names_and_addresses_are_those_of_all_callers)
{
    struct world w;
    struct service *hidden;
    struct addr at;

    start_callers(&w);
    (void)world_service(&w, "batch", "b", "10.1.0.2", "http:HTTP:80");
    hidden = world_service(&w, "batch", "queue", "10.1.0.3", "tcp:TCP:5672");
    CHECK(addr_parse_ip(STR("198.51.100.7"), &at));
    hidden->addresses = &at;
    hidden->address_count = 1;
    hidden->export_to = STR(".");
    buf_clear(&w.text);
    compile_names(&w.c, &w.self, note_name, &w);
    CHECK_STR(buf_str(&w.text),
              "b=default/b.default.svc.cluster.local queue=batch/queue.batch.svc.cluster.local ");
    buf_clear(&w.text);
    compile_addresses(&w.c, &w.self, note_address, &w);
    CHECK_STR(buf_str(&w.text), "198.51.100.7:5672 ");
    world_compile(&w); /* a short name is that of the own namespace, whatever DNS has said */
    CHECK_TEXT(routes_from(&w, 1, "b"), "80||b.batch");
    CHECK_TEXT(world_routes(&w, B, "b"), "80||b.default");
    world_done(&w);
}

TEST(instances_of_one_service_have_one_set_of_rules)
{
    struct world w;

    start_callers(&w);
    w.locals[1] = w.locals[0];
    w.locals[1].port = w.locals[1].app.port = 8083;
    world_compile(&w);
    CHECK_INT(w.s->caller_count, 1);
    w.locals[0].calls = w.locals[1].calls = (struct caller_key){0};
    world_compile(&w);
    /* that of all calls, as with one instance */
    CHECK_STR(world_listener(&w, B)->identity, "spiffe://cluster.local/ns/default/sa/shop");
    world_done(&w);
}

TEST(the_private_entry_of_one_caller_leaves_the_name_to_the_others)
{
    const struct str name = STR("outbound|9000||far.test");
    struct service *entry;
    struct world w;

    start_callers(&w);
    entry = world_service(&w, "batch", "far.test", "240.240.9.9", "http:HTTP:9000");
    entry->export_to = STR(".");
    entry->is_external = true;
    entry->since_s = 1;
    world_compile(&w);
    CHECK_INT(snapshot_cluster(w.s->callers[1].rules, name)->named_port, 0);
    CHECK_INT(snapshot_cluster(w.s->callers[0].rules, name)->named_port, 9000);
    CHECK_INT(snapshot_cluster(w.s, name)->named_port, 9000);
    entry->export_to = STR("elsewhere");
    world_compile(&w);
    CHECK(!snapshot_cluster(w.s, name));
    world_done(&w);
}
