/* Instances that routes cannot lead to. */
#include "mesh/catalog/unrouted.h"

#include "test/unit/fixtures/catalog_world.h"

#define SUBSETS                                                                                    \
    RULE("DestinationRule", "web", "shop",                                                         \
         "{host: web, subsets: [{name: v1, labels: {version: v1}}, {name: v2, labels: {version: "  \
         "v2}}]}")
#define ROUTES(rules) RULE("VirtualService", "web", "shop", "{hosts: [web], " rules "}")
#define TO_V1         "{route: [{destination: {host: web, subset: v1}}]}"
#define TO_ALL        "{route: [{destination: {host: web}}]}"

TEST(an_instance_is_found_if_it_is_in_no_subset_and_the_route_has_only_subsets)
{
    static const struct {
        const char *route, *labels;
        bool is_found;
    } rows[] = {
        {ROUTES("http: [" TO_V1 "]"), "zone=eu", true},
        {ROUTES("http: [" TO_V1 "]"), "version=v3", true},
        {ROUTES("http: [" TO_V1 "]"), "version=v2", false}, /* it waits for its rollout */
        {ROUTES("http: [" TO_ALL "]"), "zone=eu", false},
        {ROUTES("http: [" TO_V1 "], tcp: [" TO_ALL "]"), "zone=eu", false},
        {"", "zone=eu", false},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        char documents[2048];
        struct unrouted found;
        struct world w;

        (void)snprintf(documents, sizeof(documents), "%s%s", NOTHING SUBSETS, rows[i].route);
        world_init(&w, documents);
        registered(&w, "shop", "web", "10.0.0.1", 80, 8080, "version=v1");
        registered(&w, "shop", "web", "10.0.0.2", 80, 8080, rows[i].labels);
        w.rows[1].host = STR("late");
        build(&w);
        found = unrouted_find(&w.c, &w.arena);
        CHECK_INT(found.workload != NULL, rows[i].is_found);
        CHECK(!found.workload || str_eq(found.workload->host, STR("late")));
        world_done(&w);
    }
}
