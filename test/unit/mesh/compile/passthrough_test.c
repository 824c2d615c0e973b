/* A gateway that passes mutual TLS of other networks on, by server name. */
#include "proxy/http/route.h"
#include "test/unit/fixtures/compile_docs.h"

#define CROSS_NETWORK(hosts)                                                                       \
    "apiVersion: networking.istio.io/v1\nkind: Gateway\nmetadata: {name: cross-network, "          \
    "namespace: edge}\nspec: {selector: "                                                          \
    "{istio: eastwest}, servers: [{port: {number: 15443, name: tls, protocol: TLS}, hosts: "       \
    "[" hosts "], tls: {mode: AUTO_PASSTHROUGH}}]}\n"

static const struct listener *chain_for(const struct world *w, const char *server_name)
{
    struct addr at = {.family = 4, .port = 15443};

    return snapshot_chain(w->s, &at, str_from(server_name));
}

static const struct tcp_route *route_of(const struct listener *l, const char *server_name)
{
    const struct addr any = {.family = 4};

    return route_tcp(l, &any, str_from(server_name));
}

/* "192.0.2.1:8080 192.0.2.2:8080", or "none": where a connection with that server name is passed on
 * to. */
static const char *passed_to(struct world *w, const char *server_name)
{
    const struct listener *l = chain_for(w, server_name);
    const struct cluster *c;
    char text[ADDR_TEXT_MAX];

    buf_clear(&w->text);
    for (size_t i = 0; l && i < l->tcp_count; i++) {
        if (&l->tcp[i] != route_of(l, server_name))
            continue;
        c = snapshot_cluster(w->s, l->tcp[i].clusters[0].cluster);
        CHECK(c);
        CHECK_INT(c->tls, CLUSTER_TLS_PASSED);
        for (size_t k = 0; k < c->endpoints->count; k++)
            buf_printf(&w->text, "%s%s", k ? " " : "",
                       addr_format(&c->endpoints->endpoints[k].addr, text));
        return arena_str(&w->arena, buf_str(&w->text)).p;
    }
    return "none";
}

TEST(a_server_name_leads_to_the_endpoints_of_a_port_and_subset)
{
    struct world w;
    struct service *b;

    start(&w);
    world_local(&w, "edge", "edge", 0, "", "istio=eastwest");
    world_apply(&w, CROSS_NETWORK("'*.local'"));
    destination_rule(&w, "default", "b", 1,
                     "{host: b, subsets: [{name: v2, labels: {version: v2}}]}");
    b = w.c.services[0];
    /* of another network: connections end up there by themselves */
    world_workload(&w, b, "198.51.100.1", "app=b,version=v2")->is_gateway = true;
    /* of a network without a gateway, whose instances callers dial directly */
    world_workload(&w, b, "198.51.100.2", "app=b,version=v2")->is_foreign = true;
    /* knows no mutual TLS */
    world_workload(&w, b, "192.0.2.3", "app=b,version=v2")->is_mesh = false;
    world_compile(&w);
    CHECK_TEXT(passed_to(&w, "outbound_.80_._." B_HOST), "192.0.2.1:8080 192.0.2.2:8080");
    CHECK_TEXT(passed_to(&w, "outbound_.80_.v2_." B_HOST), "192.0.2.2:8080");
    CHECK_TEXT(passed_to(&w, "outbound_.81_._." B_HOST), "none");
    CHECK_TEXT(passed_to(&w, B_HOST), "none");
    CHECK(chain_for(&w, "outbound_.80_._." B_HOST)->protocol == APP_TCP &&
          !chain_for(&w, B_HOST)->tls);
    world_done(&w);
}

TEST(the_hosts_of_a_server_select_its_services)
{
    static const struct {
        const char *hosts, *b, *c;
    } rows[] = {
        {"'*.local'", "192.0.2.1:8080 192.0.2.2:8080", "192.0.2.9:80"},
        {"'*.default.svc.cluster.local'", "192.0.2.1:8080 192.0.2.2:8080", "none"},
        {"other/*", "none", "192.0.2.9:80"},
        {"./*", "none", "none"},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct world w;

        start(&w);
        world_workload(&w, world_service(&w, "other", "c", "10.1.0.2", "http:HTTP:80"), "192.0.2.9",
                       "app=c");
        world_local(&w, "edge", "edge", 0, "", "istio=eastwest");
        world_apply(&w, arena_printf(&w.arena, CROSS_NETWORK("%s"), rows[i].hosts).p);
        world_compile(&w);
        CHECK_TEXT(passed_to(&w, "outbound_.80_._." B_HOST), rows[i].b);
        CHECK_TEXT(passed_to(&w, "outbound_.80_._.c.other.svc.cluster.local"), rows[i].c);
        world_done(&w);
    }
}

TEST(only_the_gateway_itself_has_clusters_for_it)
{
    struct world w;

    start(&w);
    world_local(&w, "edge", "edge", 0, "", "istio=ingress");
    world_apply(&w, CROSS_NETWORK("'*.local'"));
    world_compile(&w);
    CHECK(!snapshot_cluster(w.s, STR("outbound_.80_._." B_HOST)));
    world_done(&w);
}

TEST(versions_behind_one_gateway_are_one_endpoint_of_the_whole_service)
{
    struct world w;
    const struct cluster *c;

    start(&w);
    for (size_t i = 0; i < 2; i++) {
        w.c.workloads[i]->is_gateway = true;
        w.c.workloads[i]->weight = (uint32_t)i + 1;
        CHECK(addr_parse_ip(STR("198.51.100.1"), &w.c.workloads[i]->address));
    }
    destination_rule(&w, "default", "b", 1,
                     "{host: b, subsets: [{name: v2, labels: {version: v2}}]}");
    world_compile(&w);
    c = world_cluster(&w, "80||b.default");
    CHECK_INT(c->endpoints->count, 1);
    CHECK_INT(c->endpoints->endpoints[0].weight, 3);
    CHECK_STR(c->endpoints->endpoints[0].version, "unknown");
    CHECK_STR(c->endpoints->endpoints[0].app, "b");
    c = world_cluster(&w, "80|v2|b.default");
    CHECK_INT(c->endpoints->endpoints[0].weight, 2);
    CHECK_STR(c->endpoints->endpoints[0].version, "v2");
    world_done(&w);
}

TEST(names_with_a_network_are_relayed_to_its_gateways_or_end_here)
{
    struct world w;
    struct network_gateway others[] = {
        {.network = STR("South")}, {.network = STR("South")}, {.network = STR("west")}};
    static const char *const at[] = {"192.0.2.10:15443", "192.0.2.11:15443", "192.0.2.12:15443"};

    start(&w);
    world_local(&w, "edge", "edge", 0, "", "istio=eastwest,topology.istio.io/network=north");
    world_apply(&w, CROSS_NETWORK("'*.local'"));
    for (size_t i = 0; i < COUNT(others); i++)
        CHECK(addr_parse(str_from(at[i]), &others[i].at));
    w.c.gateways = others;
    w.c.gateway_count = COUNT(others);
    world_compile(&w);
    CHECK_TEXT(passed_to(&w, "outbound_.80_._." B_HOST ".south.network"),
               "192.0.2.10:15443 192.0.2.11:15443");
    /* they know */
    CHECK_TEXT(passed_to(&w, "outbound_.80_._.unknown.here.local.west.network"),
               "192.0.2.12:15443");
    CHECK_TEXT(passed_to(&w, "outbound_.80_._." B_HOST ".north.network"),
               "192.0.2.1:8080 192.0.2.2:8080");
    /* and never back */
    CHECK_TEXT(passed_to(&w, "outbound_.80_._.unknown.here.local.north.network"), "none");
    CHECK_TEXT(passed_to(&w, "outbound_.80_._." B_HOST ".east.network"), "none");
    world_done(&w);
}

TEST(an_endpoint_that_is_relayed_has_a_server_name_with_its_network)
{
    struct world w;
    const struct endpoint *e;

    start(&w);
    w.c.workloads[0]->is_gateway = w.c.workloads[0]->is_relayed = true;
    w.c.workloads[0]->network = STR("South");
    world_compile(&w);
    e = world_cluster(&w, "80||b.default")->endpoints->endpoints;
    CHECK_STR(e[0].sni, "outbound_.80_._." B_HOST ".south.network");
    CHECK_STR(e[1].sni, "");
    world_done(&w);
}
