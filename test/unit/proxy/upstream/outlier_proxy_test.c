/* What outlier_test.c says, through a whole proxy with four workers that count together. */
#include "test/unit/fixtures/proxy_world.h"

#define CLUSTER "outbound|80||svc.test"
#define METRIC  "envoy_cluster_outlier_detection_ejections_"
#define WORKERS 4u
#define CALLERS 8u

static struct snapshot *snapshot_of(const struct proxy_node *n, const uint16_t *ports, size_t count, enum app_protocol protocol,
                                    uint32_t errors)
{
    struct snapshot *s = snapshot_new();
    struct cluster *c = cluster_part(CLUSTER, CLUSTER_ENDPOINTS);
    struct listener *l = listener_part(LISTENER_OUTBOUND, n->outbound, protocol);

    cluster_endpoints(c, ports, count, NULL);
    c->balance = BALANCE_ROUND_ROBIN;
    c->outlier = (struct outlier_policy){.is_on = true,
                                         .errors = errors,
                                         .max_percent = 100,
                                         .interval_ms = 600000,
                                         .base_ms = 600000}; /* nobody comes back */
    if (protocol == APP_HTTP)
        listener_route(l, CLUSTER);
    listener_tcp(l, CLUSTER);
    snapshot_add_cluster(s, c);
    snapshot_add_listener(s, l);
    return s;
}

/* A number of METRIC's, -1: it is not there. */
static int number(struct proxy_node *n, const char *name)
{
    char key[200];
    struct buf text;
    const char *at;
    int value = -1;

    snprintf(key, sizeof(key), "\n%s%s{cluster_name=\"" CLUSTER "\"} ", METRIC, name);
    buf_init(&text, 1 << 20);
    proxy_metrics(n->proxy, &text);
    at = strstr(buf_cstr(&text), key);
    if (at)
        value = atoi(at + strlen(key));
    buf_done(&text);
    return value;
}

struct client_thread {
    uint16_t port;
    const char *path;
    int count, status_500, status_200, others;
};

static void *call_many(void *arg)
{
    struct client_thread *c = arg;

    for (int i = 0; i < c->count; i++) { /* a connection each: all workers get some */
        struct message m;
        int status = get_once(c->port, c->path, &m);

        c->status_500 += status == 500;
        c->status_200 += status == 200;
        c->others += status != 500 && status != 200;
        message_free(&m);
    }
    return NULL;
}

/* CALLERS at a time, `count` requests each; what they saw, summed. */
static struct client_thread crowd(struct proxy_node *n, const char *path, int count)
{
    struct client_thread callers[CALLERS], sum = {0};
    pthread_t threads[CALLERS];

    for (size_t i = 0; i < CALLERS; i++) {
        callers[i] = (struct client_thread){.port = n->outbound, .path = path, .count = count};
        pthread_create(&threads[i], NULL, call_many, &callers[i]);
    }
    for (size_t i = 0; i < CALLERS; i++) {
        pthread_join(threads[i], NULL);
        sum.status_500 += callers[i].status_500;
        sum.status_200 += callers[i].status_200;
        sum.others += callers[i].others;
    }
    return sum;
}

TEST(four_workers_count_together_and_eject_once)
{
    struct origin good, bad;
    struct client_thread seen;
    uint16_t ports[2];
    struct proxy_node n;
    int requests;

    origin_start(&good, "good", ORIGIN_HTTP);
    origin_start(&bad, "bad", ORIGIN_HTTP);
    ports[0] = bad.port;
    ports[1] = good.port;
    node_start(&n, WORKERS, 0, NULL, NULL);
    node_apply(&n, snapshot_of(&n, ports, 2, APP_HTTP, 40)); /* of some 80 each; a worker alone sees about 20 */
    crowd(&n, "/status/200", 10);
    CHECK_INT(number(&n, "active"), 0);
    seen = crowd(&n, "/status/500", 20); /* both reach it, by whichever worker */
    CHECK(seen.status_500 >= 2 * 40);
    CHECK_INT(seen.status_500 + seen.others, CALLERS * 20); /* 503 UH, once all are out */
    CHECK_INT(number(&n, "active"), 2);
    CHECK_INT(number(&n, "enforced_total"), 2);
    CHECK_INT(number(&n, "overflow"), 0);
    requests = atomic_load(&bad.requests) + atomic_load(&good.requests);
    seen = crowd(&n, "/", 5);
    CHECK_INT(seen.others, CALLERS * 5);
    CHECK_INT(atomic_load(&bad.requests) + atomic_load(&good.requests), requests);
    CHECK(node_is_quiet(&n));
    node_stop(&n);
    origin_stop(&good);
    origin_stop(&bad);
}

TEST(one_that_cannot_be_reached_is_left_out_by_all_workers)
{
    uint16_t ports[2] = {free_port(), 0};
    struct origin good;
    struct client_thread seen;
    uint64_t retries;
    struct proxy_node n;

    clock_thaw();
    origin_start(&good, "good", ORIGIN_HTTP);
    ports[1] = good.port;
    node_start(&n, WORKERS, 0, NULL, NULL);
    node_apply(&n, snapshot_of(&n, ports, 2, APP_HTTP, 3));
    crowd(&n, "/", 10);
    CHECK_INT(number(&n, "active"), 1);
    CHECK_INT(number(&n, "enforced_total"), 1);
    retries = proxy_live(n.proxy, "weft_retries_total");
    seen = crowd(&n, "/", 10);
    CHECK_INT(seen.status_200, CALLERS * 10);
    CHECK_INT(proxy_live(n.proxy, "weft_retries_total"), retries);
    CHECK(node_is_quiet(&n));
    node_stop(&n);
    origin_stop(&good);
}

static void echo(struct proxy_node *n)
{
    char text[8];
    int fd = dial(n->outbound);

    CHECK(put_all(fd, "hello", 5));
    CHECK_INT(recv(fd, text, 5, MSG_WAITALL), 5);
    close(fd);
}

TEST(connections_that_are_relayed_count_too)
{
    uint16_t ports[2] = {free_port(), 0};
    struct origin good;
    uint64_t retries;
    struct proxy_node n;

    clock_thaw();
    origin_start(&good, "good", ORIGIN_ECHO);
    ports[1] = good.port;
    node_start(&n, WORKERS, 0, NULL, NULL);
    node_apply(&n, snapshot_of(&n, ports, 2, APP_TCP, 3));
    for (int i = 0; i < 40; i++)
        echo(&n);
    CHECK_INT(number(&n, "active"), 1);
    retries = proxy_live(n.proxy, "weft_retries_total");
    for (int i = 0; i < 20; i++)
        echo(&n);
    CHECK_INT(proxy_live(n.proxy, "weft_retries_total"), retries);
    CHECK(node_is_quiet(&n));
    node_stop(&n);
    origin_stop(&good);
}

/* Send a gRPC request, and wait until the proxy has closed the connection. */
static void ask_to_the_end(struct proxy_node *n, const char *path)
{
    char text[512];
    int fd = dial(n->outbound);

    snprintf(text, sizeof(text),
             "GET %s HTTP/1.1\r\nhost: svc.test\r\ncontent-type: application/grpc\r\n"
             "te: trailers\r\nconnection: close\r\nx-envoy-upstream-rq-timeout-ms: %d\r\n\r\n",
             path, strcmp(path, "/stall") == 0 ? 200 : 0);
    CHECK(put_all(fd, text, strlen(text)));
    while (recv(fd, text, sizeof(text), 0) > 0)
        ;
    close(fd);
    CHECK(node_is_quiet(n));
}

TEST(an_endpoint_is_judged_by_its_whole_answer)
{
    static const struct {
        const char *first, *second, *third;
        int ejected; /* by two failures in a row */
    } rows[] = {
        {"/",           "/cut",       "/cut",        1},
        {"/",           "/stall",     "/stall",      1},
        {"/",           "/trailer/2", "/trailer/14", 1},
        {"/",           "/trailer/5", "/trailer/5",  0}, /* NOT_FOUND is no fault of the endpoint */
        {"/cut",        "/trailer/0", "/cut",        0},
        {"/status/500", "/",          "/status/500", 0},
    };
    struct origin bad;

    clock_thaw();
    origin_start(&bad, "bad", ORIGIN_HTTP);
    for (size_t i = 0; i < COUNT(rows); i++) {
        struct proxy_node n;

        node_start(&n, 1, 0, NULL, NULL);
        node_apply(&n, snapshot_of(&n, &bad.port, 1, APP_HTTP, 2));
        ask_to_the_end(&n, rows[i].first);
        ask_to_the_end(&n, rows[i].second);
        CHECK_INT(number(&n, "active"), 0);
        ask_to_the_end(&n, rows[i].third);
        CHECK_INT(number(&n, "active"), rows[i].ejected);
        node_stop(&n);
    }
    origin_stop(&bad);
}
