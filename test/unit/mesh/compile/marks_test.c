/* Which clusters follow the servers' marks of failing instances. */
#include "test/unit/fixtures/compile_world.h"

#define RULE(more)                                                                                 \
    "apiVersion: networking.istio.io/v1\nkind: DestinationRule\n"                                  \
    "metadata: {name: b, namespace: default}\n"                                                    \
    "spec: {host: b, subsets: [{name: v1, labels: {version: v1}}]" more "}\n"
#define WHOLE  "outbound|80||b.default.svc.cluster.local"
#define SUBSET "outbound|80|v1|b.default.svc.cluster.local"

TEST(marks_count_for_the_default_balancer_and_for_at_most_half_of_a_cluster)
{
    static const struct {
        const char *rule, *cluster;
        size_t marked, away,
            want; /* the first and the last so many of four; only the first is v1 */
    } rows[] = {
        {RULE(""), WHOLE, 2, 0, 2},
        {RULE(""), WHOLE, 3, 0, 0},
        {RULE(""), WHOLE, 2, 1, 0},
        {RULE(""), SUBSET, 1, 0, 0},
        {RULE(", trafficPolicy: {outlierDetection: {consecutive5xxErrors: 3}}"), WHOLE, 1, 0, 1},
        {RULE(", trafficPolicy: {loadBalancer: {simple: LEAST_REQUEST}}"), WHOLE, 1, 0, 0},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        const struct endpoint_set *set;
        struct service *s;
        struct world w;
        size_t marked = 0;

        world_init(&w);
        s = world_service(&w, "default", "b", "10.1.0.1", "http:HTTP:80:8080");
        for (size_t k = 0; k < 4; k++) {
            struct workload *x =
                world_workload(&w, s, arena_printf(&w.arena, "192.0.2.%zu", k + 1).p,
                               k == 0 ? "version=v1" : "version=v2");

            x->marked_until_ms = k < rows[i].marked ? 1000 : 0;
            x->is_last_resort = k >= 4 - rows[i].away;
        }
        world_apply(&w, rows[i].rule);
        world_compile(&w);
        set = snapshot_cluster(w.s, str_from(rows[i].cluster))->endpoints;
        for (size_t k = 0; k < set->count; k++)
            marked += set->endpoints[k].marked_until_ms > 0;
        CHECK_INT(marked, rows[i].want);
        world_done(&w);
    }
}
