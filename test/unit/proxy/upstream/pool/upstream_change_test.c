/* What changes under connections and requests that are there: endpoints apart from snapshots, and
 * limits of open connections. */
#include "test/unit/fixtures/proxy_world.h"

#define CLUSTER "outbound|80||svc.test"
#define WORKERS 4

static struct cluster *cluster_at(const uint16_t *ports, size_t count)
{
    struct cluster *c = cluster_part(CLUSTER, CLUSTER_ENDPOINTS);

    cluster_endpoints(c, ports, count, NULL);
    return c;
}

static struct snapshot *snapshot_of(const struct proxy_node *n, struct cluster *c)
{
    struct snapshot *s = snapshot_new();
    struct listener *l = listener_part(LISTENER_OUTBOUND, n->outbound, APP_HTTP);

    listener_route(l, CLUSTER);
    snapshot_add_cluster(s, c);
    snapshot_add_listener(s, l);
    return s;
}

static void set_endpoints(struct proxy_node *n, const uint16_t *ports, size_t count)
{
    struct cluster *c = cluster_at(ports, count);

    proxy_set_endpoints(n->proxy, c->endpoints);
    part_unref(c);
}

/* Until so many requests in a row are answered by `name`. They take turns on connections that are
 * open together, and so on all workers. */
static bool all_go_to(struct proxy_node *n, const char *name, int times)
{
    char want[40];
    int row = 0, fds[2 * WORKERS];

    for (size_t i = 0; i < COUNT(fds); i++)
        fds[i] = dial(n->outbound);
    snprintf(want, sizeof(want), "hello from %s", name);
    for (size_t i = 0; i < 1000 && row < times; i++) {
        struct message m;

        CHECK_INT(get(fds[i % COUNT(fds)], "/", &m), 200);
        row = strcmp(m.body, want) == 0 ? row + 1 : 0;
        message_free(&m);
    }
    for (size_t i = 0; i < COUNT(fds); i++)
        close(fds[i]);
    return row == times;
}

TEST(new_endpoints_reach_all_workers_without_a_snapshot)
{
    struct origin one, two;
    char at[40];
    struct buf text;
    struct proxy_node n;

    origin_start(&one, "one", ORIGIN_HTTP);
    origin_start(&two, "two", ORIGIN_HTTP);
    node_start(&n, WORKERS, 0, NULL, NULL);
    node_apply(&n, snapshot_of(&n, cluster_at(&one.port, 1)));
    CHECK(all_go_to(&n, "one", 20));
    set_endpoints(&n, &two.port, 1);
    CHECK(all_go_to(&n, "two", 40));
    buf_init(&text, 1 << 16);
    proxy_clusters(n.proxy, &text);
    snprintf(at, sizeof(at), "127.0.0.1:%u", two.port);
    CHECK(strstr(text.p, at));
    snprintf(at, sizeof(at), "127.0.0.1:%u", one.port);
    CHECK(!strstr(text.p, at));
    buf_done(&text);
    /* the newest counts, whichever way it came */
    node_apply(&n, snapshot_of(&n, cluster_at(&one.port, 1)));
    CHECK(all_go_to(&n, "one", 40));
    set_endpoints(&n, NULL, 0);
    set_endpoints(&n, &two.port, 1);
    CHECK(all_go_to(&n, "two", 40));
    CHECK(node_is_quiet(&n));
    node_stop(&n);
    origin_stop(&one);
    origin_stop(&two);
}

static void *hold(void *arg)
{
    struct message m;
    int status = get_once(*(uint16_t *)arg, "/hold", &m);

    message_free(&m);
    return (void *)(intptr_t)status;
}

TEST(a_request_ends_at_an_endpoint_that_has_left)
{
    char log[8192], want[40];
    struct origin one, two;
    pthread_t thread;
    struct proxy_node n;
    void *status;

    origin_start(&one, "one", ORIGIN_HTTP);
    origin_start(&two, "two", ORIGIN_HTTP);
    node_start(&n, 1, 0, NULL, NULL);
    node_apply(&n, snapshot_of(&n, cluster_at(&one.port, 1)));
    pthread_create(&thread, NULL, hold, &n.outbound);
    origin_holds(&one, 1);
    for (int i = 0; i < 20; i++) /* its set goes, and what came after it */
        set_endpoints(&n, &two.port, 1);
    CHECK(all_go_to(&n, "two", 3));
    origin_release(&one);
    pthread_join(thread, &status);
    CHECK_INT((intptr_t)status, 200);
    snprintf(want, sizeof(want), "127.0.0.1:%u", one.port);
    CHECK(node_logs(&n, log, sizeof(log), want));
    /* two's: nobody is to go to the other any more */
    CHECK(node_shows(&n, "weft_upstream_connections", 1));
    node_stop(&n);
    origin_stop(&one);
    origin_stop(&two);
}

TEST(an_endpoint_that_refuses_is_used_last)
{
    uint16_t ports[2] = {free_port(), 0};
    struct origin good;
    struct proxy_node n;

    clock_thaw();
    origin_start(&good, "good", ORIGIN_HTTP);
    ports[1] = good.port;
    node_start(&n, 1, 0, NULL, NULL);
    node_apply(&n, snapshot_of(&n, cluster_at(ports, 2)));
    for (int i = 0; i < 100; i++) {
        struct message m;

        /* there are no retries: whoever finds out has no answer */
        (void)get_once(n.outbound, "/", &m);
        message_free(&m);
    }
    CHECK(atomic_load(&good.requests) >= 95);
    set_endpoints(&n, ports, 1); /* nobody else is left: it is tried */
    for (int i = 0; i < 3; i++) {
        struct message m;

        CHECK_INT(get_once(n.outbound, "/", &m), 503);
        CHECK(strstr(m.body, "Connection refused"));
        message_free(&m);
    }
    node_stop(&n);
    origin_stop(&good);
}

/* A pooled connection is there; a rule comes that leaves no room for it. */
static void pool_and_apply(void (*rule)(struct cluster *c))
{
    struct message m;
    struct cluster *c;
    struct origin o;
    struct proxy_node n;

    origin_start(&o, "one", ORIGIN_HTTP);
    node_start(&n, 1, 0, NULL, NULL);
    c = cluster_at(&o.port, 1);
    c->http_idle_ms = 3600000;
    node_apply(&n, snapshot_of(&n, c));
    CHECK_INT(get_once(n.outbound, "/", &m), 200);
    message_free(&m);
    CHECK(node_shows(&n, "weft_upstream_connections", 1));
    c = cluster_at(&o.port, 1);
    c->http_idle_ms = 3600000;
    rule(c);
    node_apply(&n, snapshot_of(&n, c));
    CHECK(node_shows(&n, "weft_upstream_connections", 0));
    node_stop(&n);
    origin_stop(&o);
}

static void idle_shortly(struct cluster *c)
{
    c->http_idle_ms = 20;
}

static void live_shortly(struct cluster *c)
{
    c->age_ms_max = 20;
}

static void carry_one(struct cluster *c)
{
    c->requests_per_connection = 1;
}

TEST(limits_reach_connections_that_are_open)
{
    clock_thaw();
    pool_and_apply(idle_shortly);
    pool_and_apply(live_shortly);
    pool_and_apply(carry_one);
}

static struct snapshot *tunnel_of(const struct proxy_node *n, uint16_t port, int64_t idle_ms,
                                  int64_t age_ms)
{
    struct snapshot *s = snapshot_new();
    struct listener *l = listener_part(LISTENER_OUTBOUND, n->outbound, APP_TCP);
    struct cluster *c = cluster_at(&port, 1);

    c->tcp_idle_ms = idle_ms;
    c->age_ms_max = age_ms;
    listener_tcp(l, CLUSTER);
    snapshot_add_cluster(s, c);
    snapshot_add_listener(s, l);
    return s;
}

TEST(limits_reach_tunnels_that_are_open)
{
    static const int64_t rows[][2] = {{20, 0}, {3600000, 20}}; /* idle, age */

    clock_thaw();
    for (size_t i = 0; i < COUNT(rows); i++) {
        struct origin o;
        struct proxy_node n;
        char text[8];
        int fd;

        origin_start(&o, "one", ORIGIN_ECHO);
        node_start(&n, 1, 0, NULL, NULL);
        node_apply(&n, tunnel_of(&n, o.port, 3600000, 0));
        fd = dial(n.outbound);
        CHECK(put_all(fd, "hello", 5));
        CHECK_INT(recv(fd, text, 5, MSG_WAITALL), 5);
        node_apply(&n, tunnel_of(&n, o.port, 3600000, 0)); /* nothing is new */
        CHECK_INT(proxy_live(n.proxy, "weft_tunnels"), 1);
        node_apply(&n, tunnel_of(&n, o.port, rows[i][0], rows[i][1]));
        CHECK(node_shows(&n, "weft_tunnels", 0));
        close(fd);
        node_stop(&n);
        origin_stop(&o);
    }
}

TEST(idle_connections_beyond_a_new_limit_are_closed)
{
    struct cluster *c;
    struct origin o;
    struct proxy_node n;
    int fds[5];

    origin_start(&o, "one", ORIGIN_HTTP);
    node_start(&n, 1, 0, NULL, NULL);
    node_apply(&n, snapshot_of(&n, cluster_at(&o.port, 1)));
    for (size_t i = 0; i < COUNT(fds); i++) {
        fds[i] = dial(n.outbound);
        CHECK(put_all(fds[i], "GET /hold HTTP/1.1\r\nHost: svc.test\r\n\r\n", 38));
    }
    origin_holds(&o, COUNT(fds));
    origin_release(&o);
    CHECK(node_shows(&n, "weft_requests", 0));
    CHECK(node_shows(&n, "weft_upstream_connections", COUNT(fds)));
    c = cluster_at(&o.port, 1);
    c->limits.connections = 2;
    node_apply(&n, snapshot_of(&n, c));
    CHECK(node_shows(&n, "weft_upstream_connections", 2));
    for (size_t i = 0; i < COUNT(fds); i++)
        close(fds[i]);
    node_stop(&n);
    origin_stop(&o);
}

TEST(busy_connections_beyond_a_new_limit_are_closed_after_their_requests)
{
    struct cluster *c;
    struct origin o;
    struct proxy_node n;
    int fds[5];

    origin_start(&o, "one", ORIGIN_HTTP);
    node_start(&n, 1, 0, NULL, NULL);
    node_apply(&n, snapshot_of(&n, cluster_at(&o.port, 1)));
    for (size_t i = 0; i < COUNT(fds); i++) {
        fds[i] = dial(n.outbound);
        CHECK(put_all(fds[i], "GET /hold HTTP/1.1\r\nHost: svc.test\r\n\r\n", 38));
    }
    origin_holds(&o, COUNT(fds));
    c = cluster_at(&o.port, 1);
    c->limits.connections = 2;
    node_apply(&n, snapshot_of(&n, c));
    origin_release(&o);
    CHECK(node_shows(&n, "weft_requests", 0));
    for (unsigned i = 0; i < 3000 && proxy_live(n.proxy, "weft_upstream_connections") > 2; i++)
        usleep(10000);
    CHECK(proxy_live(n.proxy, "weft_upstream_connections") <= 2);
    for (size_t i = 0; i < COUNT(fds); i++)
        close(fds[i]);
    node_stop(&n);
    origin_stop(&o);
}
