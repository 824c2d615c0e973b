/* Listeners whose address another program has. */
#include "test/unit/fixtures/proxy_world.h"

#define CLUSTER "outbound|80||svc.test"

struct heard {
    int blocked, free;
    enum err_code code;
    uint16_t port;
};

static void hear(void *arg, const struct addr *at, const struct err *why)
{
    struct heard *h = arg;

    h->port = at->port;
    h->blocked += why != NULL;
    h->free += why == NULL;
    h->code = why ? why->code : ERR_NONE;
}

static struct snapshot *gateways(uint16_t app, const uint16_t *ports, size_t count)
{
    struct snapshot *s = snapshot_new();
    struct cluster *c = cluster_part(CLUSTER, CLUSTER_ENDPOINTS);

    cluster_endpoints(c, &app, 1, NULL);
    snapshot_add_cluster(s, c);
    for (size_t i = 0; i < count; i++) {
        struct listener *l = listener_part(LISTENER_GATEWAY, ports[i], APP_HTTP);

        listener_route(l, CLUSTER);
        snapshot_add_listener(s, l);
    }
    return s;
}

static void expect_answer(uint16_t port)
{
    struct message m;

    CHECK_INT(get_once(port, "/", &m), 200);
    message_free(&m);
}

TEST(a_taken_address_leaves_one_listener_out_until_it_is_free)
{
    struct proxy_node n;
    struct origin o;
    struct heard h = {0};
    uint16_t ports[3] = {free_port(), 0, free_port()};
    int blocker = listen_any(&ports[1]);

    origin_start(&o, "one", ORIGIN_HTTP);
    node_open(&n, (struct proxy_options){.workers = 2, .blocked = hear, .blocked_arg = &h});
    node_apply(&n, gateways(o.port, ports, 3));
    expect_answer(ports[0]);
    expect_answer(ports[2]);
    CHECK_INT(h.blocked, 1);
    CHECK_INT(h.port, ports[1]);
    CHECK_INT(h.code, ERR_CONFLICT);
    node_apply(&n, gateways(o.port, ports, 3));
    CHECK_INT(h.blocked, 1); /* it is known */

    close(blocker);
    for (int i = 0; i < PATIENCE_MS / 10 && h.free == 0; i++) {
        loop_advance(n.control, 1000);
        loop_turn(n.control, 10);
    }
    CHECK_INT(h.free, 1);
    expect_answer(ports[1]);
    CHECK(node_is_quiet(&n));
    node_stop(&n);
    origin_stop(&o);
}

TEST(a_listener_that_nobody_wants_any_more_is_not_blocked)
{
    struct proxy_node n;
    struct heard h = {0};
    uint16_t port;
    int blocker = listen_any(&port);

    node_open(&n, (struct proxy_options){.workers = 1, .blocked = hear, .blocked_arg = &h});
    node_apply(&n, gateways(port, &port, 1));
    CHECK_INT(h.blocked, 1);
    node_apply(&n, gateways(port, &port, 0));
    CHECK_INT(h.free, 1);
    node_apply(&n, gateways(port, &port, 1)); /* and the proxy ends while it waits */
    CHECK_INT(h.blocked, 2);
    close(blocker);
    node_stop(&n);
}
