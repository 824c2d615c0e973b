/* A site follows the split between the versions of its service, and nothing else of its routes. */
#include "test/unit/fixtures/compile_docs.h"

#define TO(host, more, weight) "{destination: {host: " host more "}, weight: " #weight "}"
#define V1(weight)             TO("b", ", subset: v1", weight)
#define V2(weight)             TO("b", ", subset: v2", weight)
#define SPLIT                  "{route: [" V1(90) ", " V2(10) "]}"
#define PLAIN                  "{destination: {host: b}}"

static void add_service(struct world *w, const char *name, const char *at, const char *selector)
{
    world_service(w, "default", name, at, "http:HTTP:80:8080");
    world_apply(w, arena_printf(&w->arena,
                                "apiVersion: v1\nkind: Service\n"
                                "metadata: {name: %s, namespace: default}\n"
                                "spec: {selector: {%s}, ports: [{name: http, port: 80}]}\n",
                                name, selector)
                       .p);
}

static void start_site(struct world *w, const char *labels, const char *destinations)
{
    start_edge(w);
    add_service(w, "b-v2", "10.1.0.2", "app: b, version: v2");
    add_service(w, "other", "10.1.0.3", "app: other, version: v2");
    gateway(w, "default", "gw", 1, HTTP_80("www.test"));
    world_apply(w,
                arena_printf(&w->arena,
                             "apiVersion: networking.istio.io/v1\nkind: VirtualService\n"
                             "metadata: {name: site, namespace: default, labels: {%s}}\n"
                             "spec: {hosts: [www.test], gateways: [gw], http: [{route: [%s]}]}\n",
                             labels, destinations)
                    .p);
}

static const struct route *site_route(struct world *w, const char *rules_of_b)
{
    virtual_service(w, "default", "b", 2,
                    arena_printf(&w->arena, "{hosts: [b], http: [%s]}", rules_of_b).p);
    world_compile(w);
    return &world_gate(w, GATE)->http->vhosts[0]->routes[0];
}

/* "v1 90, v2 10", with the names of other services in place of subsets. */
static struct str shares(struct world *w, const struct route *r)
{
    struct str text = STR("");

    for (size_t i = 0; i < r->cluster_count; i++) {
        struct str rest = r->clusters[i].cluster, word, subset, name;

        CHECK(str_cut(&rest, '|', &word) && str_cut(&rest, '|', &word));
        CHECK_STR(word, "80");
        CHECK(str_cut(&rest, '|', &subset) && str_cut(&rest, '.', &name));
        text = arena_printf(&w->arena, "%.*s%s%.*s %u", STR_ARG(text), i ? ", " : "",
                            STR_ARG(subset.n ? subset : name), r->clusters[i].weight);
    }
    return text;
}

TEST(only_the_versions_of_the_default_rule_are_followed)
{
    static const struct {
        const char *rules, *shares;
    } rows[] = {
        {SPLIT, "v1 90, v2 10"},
        {"{route: [" V1(100) ", " V2(0) "]}", "v1 100"},
        {"{match: [{uri: {prefix: /}}], route: [" V2(1) "]}", "v2 1"},
        {"{match: [{port: 80}], route: [" V2(1) "]}, " SPLIT, "v2 1"},
        {"{match: [{port: 81}], route: [" V2(1) "]}, " SPLIT, "v1 90, v2 10"},
        {"{match: [{headers: {x: {exact: y}}}], route: [" V2(1) "]}, " SPLIT, "v1 90, v2 10"},
        {"{match: [{sourceLabels: {gw: edge}}], route: [" V2(1) "]}, " SPLIT, "v1 90, v2 10"},
        {"{match: [{uri: {prefix: /a}}], route: [" V2(1) "]}", "b 1"},
        {"{directResponse: {status: 403}}", "b 1"},
        {"{route: [" V1(70) ", " TO("b-v2", "", 30) "]}", "v1 70, b-v2 30"},
        {"{route: [" V1(70) ", " TO("other", "", 30) "]}", "v1 1"},
        {"{route: [" TO("other", "", 100) "]}", "b 1"},
        {"{route: [" TO("b", ", subset: v1, port: {number: 81}", 100) "]}", "v1 1"},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct world w;

        start_site(&w, "weft/site: www.test", PLAIN);
        CHECK_STR(shares(&w, site_route(&w, rows[i].rules)), rows[i].shares);
        world_done(&w);
    }
}

TEST(the_rest_of_the_rule_stays_with_the_mesh)
{
    const struct route *r;
    struct world w;

    start_site(&w, "weft/site: www.test", PLAIN);
    r = site_route(&w, "{timeout: 1s, rewrite: {uri: /x}, fault: {abort: {httpStatus: 500}}, "
                       "headers: {request: {set: {a: b}}}, route: [{destination: {host: b, subset: "
                       "v1}, headers: {request: {set: {c: d}}}}]}");
    CHECK_STR(shares(&w, r), "v1 1");
    CHECK(!r->timeout_ms && !r->fault && !r->rewrite.path.n);
    CHECK_INT(r->request.set_count + r->clusters[0].request.set_count, 0);
    world_done(&w);
}

TEST(a_route_that_chooses_for_itself_or_is_no_site_follows_nothing)
{
    static const char *const rows[][3] = {{"weft/site: www.test", V2(1), "v2 1"},
                                          {"", PLAIN, "b 1"}};

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct world w;

        start_site(&w, rows[i][0], rows[i][1]);
        CHECK_STR(shares(&w, site_route(&w, SPLIT)), rows[i][2]);
        world_done(&w);
    }
}
