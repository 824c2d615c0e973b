#include "proxy/upstream/health/unreachable.h"

#include "proxy/upstream/balance.h"
#include "test/unit/fixtures/proxy_world.h"

/* Endpoints at 127.0.0.1 to 127.0.0.3, each at a port of its own. */
static void world_init(struct choices *w)
{
    static const uint16_t ports[] = {1, 2, 3};

    *w = (struct choices){.rng = 42, .now = 100000};
    cluster_table_init(&w->table);
    map_init(&w->views);
    w->c = cluster_part("c", CLUSTER_ENDPOINTS);
    cluster_endpoints(w->c, ports, COUNT(ports), NULL);
    for (size_t i = 0; i < COUNT(ports); i++)
        w->c->endpoints->endpoints[i].addr.ip[3] = (uint8_t)(i + 1);
}

static void look(struct choices *w)
{
    w->v = cluster_view_get(&w->views, &w->table, w->c, 12345, w->now);
    endpoint_uses_refresh(w->v, w->c, w->now);
}

static struct addr host(uint8_t last)
{
    return (struct addr){.family = 4, .port = 7946, .ip = {127, 0, 0, last}};
}

TEST(endpoints_of_hosts_that_are_away_are_used_last)
{
    const struct addr away[] = {host(3), host(2)}, all[] = {host(1), host(2), host(3)};
    struct choices w;

    world_init(&w);
    unreachable_set_away(&w.table, away, 1); /* before anybody asks for the endpoints */
    look(&w);
    CHECK(w.v->use[0] == ENDPOINT_USED && w.v->use[1] == ENDPOINT_USED &&
          w.v->use[2] == ENDPOINT_LAST);
    unreachable_set_away(&w.table, away, 2); /* and while they are used */
    look(&w);
    CHECK(w.v->use[0] == ENDPOINT_USED && w.v->use[1] == ENDPOINT_LAST &&
          w.v->use[2] == ENDPOINT_LAST);
    unreachable_set_away(&w.table, all, 3); /* none is better than another */
    look(&w);
    CHECK(w.v->use[0] == ENDPOINT_USED && w.v->use[1] == ENDPOINT_USED &&
          w.v->use[2] == ENDPOINT_USED);
    unreachable_set_away(&w.table, NULL, 0);
    look(&w);
    CHECK(w.v->use[2] == ENDPOINT_USED);
    choices_done(&w);
}
