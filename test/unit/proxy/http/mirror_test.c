/* Mirrored requests and the host's firewall. */
#include "test/unit/fixtures/proxy_world.h"

#include "proxy/worker/gate.h"

#define REQUESTS 8

static enum gate_answer admits_other_ports(void *arg, const struct gate_call *call)
{
    return call->endpoint.port != *(const uint16_t *)arg ? GATE_ADMITS : GATE_REFUSES;
}

static void add_cluster(struct snapshot *s, const char *name, const uint16_t *ports, size_t count)
{
    struct cluster *c = cluster_part(name, CLUSTER_ENDPOINTS);

    cluster_endpoints(c, ports, count, NULL);
    c->balance = BALANCE_ROUND_ROBIN;
    snapshot_add_cluster(s, c);
}

TEST(a_mirror_takes_only_the_endpoints_that_the_firewall_admits)
{
    static struct route_mirror mirrors[2];
    struct origin served, admitted, refused;
    struct snapshot *s = snapshot_new();
    struct proxy_node n;
    struct listener *l;
    struct message m;
    struct route *r;

    origin_start(&served, "served", ORIGIN_HTTP);
    origin_start(&admitted, "admitted", ORIGIN_HTTP);
    origin_start(&refused, "refused", ORIGIN_HTTP);
    node_start(&n, 1, 0, NULL, NULL);
    proxy_gate(n.proxy)->judge = admits_other_ports;
    proxy_gate(n.proxy)->arg = &refused.port;
    atomic_store(&proxy_gate(n.proxy)->kinds, BIT(GATE_FROM_HOST) | BIT(GATE_FROM_CONTAINER));
    add_cluster(s, "served", &served.port, 1);
    add_cluster(s, "closed", &refused.port, 1);
    add_cluster(s, "mixed", (const uint16_t[]){refused.port, admitted.port}, 2);
    mirrors[0] = (struct route_mirror){STR("closed"), 1000000};
    mirrors[1] = (struct route_mirror){STR("mixed"), 1000000};
    l = listener_part(LISTENER_OUTBOUND, n.outbound, APP_HTTP);
    r = listener_route(l, "served");
    r->mirrors = mirrors;
    r->mirror_count = COUNT(mirrors);
    snapshot_add_listener(s, l);
    node_apply(&n, s);

    for (int i = 0; i < REQUESTS; i++) {
        CHECK_INT(get_once(n.outbound, "/", &m), 200);
        message_free(&m);
    }
    CHECK(node_is_quiet(&n));
    CHECK_INT(atomic_load(&refused.connections), 0);
    CHECK_INT(atomic_load(&admitted.requests), REQUESTS);
    node_stop(&n);
    origin_stop(&served);
    origin_stop(&admitted);
    origin_stop(&refused);
}
