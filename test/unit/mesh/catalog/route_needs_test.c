/* The groups of instances that routes need. */
#include "mesh/catalog/route_needs.h"

#include "test/unit/fixtures/catalog_world.h"

#define SUBSETS                                                                                    \
    RULE("DestinationRule", "web", "shop",                                                         \
         "{host: web, subsets: [{name: v1, labels: {version: v1}}, {name: v2, labels: {version: "  \
         "v2}}, {name: v3, labels: {version: v3}}, {name: eu, labels: {zone: eu}}]}")
#define SELECTING                                                                                  \
    "---\n{apiVersion: v1, kind: Service, metadata: {name: old, namespace: shop}, spec: "          \
    "{selector: {version: v1}, ports: [{port: 80}]}}\n"
#define RULES(ns, rules) RULE("VirtualService", "r", ns, "{hosts: [a.test], " rules "}")
#define WEB(subset)      "{host: web.shop.svc.cluster.local, subset: " subset "}"
#define TO(destination)  "[{route: [{destination: " destination "}]}]"
#define SPLIT(v1, v2)                                                                              \
    "http: [{route: [{destination: " WEB("v1") ", weight: " v1                                     \
                                               "}, {destination: " WEB("v2") ", weight: " v2       \
                                                                             "}]}]"

/* The first instance is chosen. It is the only one of v1, and shares its zone with the second. */
TEST(a_group_is_needed_exactly_if_a_route_sends_calls_there)
{
    static const struct {
        const char *route, *needs; /* each with its chosen and its other serving members */
    } rows[] = {
        {"", ""},
        {RULES("shop", SPLIT("50", "50")), "the subset v1 of shop/web 1 0;"},
        {RULES("shop", SPLIT("0", "100")), ""},
        {RULES("edge", SPLIT("1", "99")), "the subset v1 of shop/web 1 0;"},
        {RULES("shop", "tcp: " TO(WEB("v1"))), "the subset v1 of shop/web 1 0;"},
        {RULES("shop", "http: " TO(WEB("eu"))), "the subset eu of shop/web 1 1;"},
        {RULES("shop", "http: " TO(WEB("v3"))), "the subset v3 of shop/web 0 0;"},
        {RULES("shop", "http: " TO(WEB("none"))), ""},
        {RULES("shop", "http: " TO("{host: web}")), ""},
        {RULES("shop", "http: " TO("{host: old}")), "shop/old 1 0;"},
        {RULES("shop", "http: [{route: [{destination: " WEB("v2") "}], mirror: " WEB("v1") "}]"),
         ""},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        char documents[2048], found[256] = "";
        struct instance_choice choice = {.name = service_name_read(STR("shop/web"))};
        struct route_needs needs;
        struct world w;

        (void)snprintf(documents, sizeof(documents), "%s%s", NOTHING SUBSETS SELECTING,
                       rows[i].route);
        world_init(&w, documents);
        registered(&w, "shop", "web", "10.0.0.1", 80, 8080, "version=v1,zone=eu");
        registered(&w, "shop", "web", "10.0.0.2", 80, 8080, "version=v2,zone=eu");
        w.rows[1].host_id = STR("02HOST");
        build(&w);
        choice.host_id = w.rows[0].host_id;
        needs = route_needs_find(&w.c, &choice, &w.arena);
        for (const struct route_need *n = needs.items; n < needs.items + needs.count; n++)
            (void)snprintf(found + strlen(found), sizeof(found) - strlen(found), "%.*s %zu %zu;",
                           STR_ARG(n->name), n->chosen, n->serving);
        CHECK_TEXT(found, rows[i].needs);
        world_done(&w);
    }
}

TEST(each_of_many_groups_is_listed)
{
    enum { GROUPS = 300 };
    struct instance_choice choice = {.name = service_name_read(STR("shop/web"))};
    struct buf documents;
    struct world w;

    buf_init(&documents, SIZE_MAX);
    for (unsigned i = 0; i < GROUPS; i++)
        buf_printf(&documents,
                   "---\n{apiVersion: v1, kind: Service, metadata: {name: s%u, namespace: shop}, "
                   "spec: {selector: {version: v1}, ports: [{port: 80}]}}\n" RULE(
                       "VirtualService", "r%u", "shop",
                       "{hosts: [a%u.test], http: " TO("{host: s%u}") "}"),
                   i, i, i, i);
    world_init(&w, buf_cstr(&documents));
    registered(&w, "shop", "web", "10.0.0.1", 80, 8080, "version=v1");
    build(&w);
    choice.host_id = w.rows[0].host_id;
    CHECK_INT(route_needs_find(&w.c, &choice, &w.arena).count, GROUPS);
    world_done(&w);
    buf_done(&documents);
}
