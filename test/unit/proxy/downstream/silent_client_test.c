/* Clients of SMTP, MySQL and the like say nothing until the server has spoken. Without an end to
 * the wait for their first bytes (detection_ms 0), what is not known to be such a service would
 * never be reached. */
#include "mesh/base/limits.h"
#include "test/unit/fixtures/mesh_world.h"

TESTS_USE_SYSTEM_CLOCK() /* a client blocks until the worker stops waiting for it */

static void apply(struct proxy_node *n, struct snapshot *s)
{
    s->detection_ms = 0;
    node_apply(n, s);
}

static void expect_greeting(uint16_t port)
{
    char text[16] = "";
    int fd = dial(port);

    CHECK_INT(recv(fd, text, 10, MSG_WAITALL), 10);
    CHECK_TEXT(text, "220 ready\n");
    close(fd);
}

static void greets_all(enum app_protocol protocol)
{
    struct mesh w;

    mesh_start(&w, 0, ORIGIN_BANNER, protocol, MTLS_PERMISSIVE);
    apply(&w.server, inbound_snapshot(&w.server, w.o.port, MTLS_PERMISSIVE, protocol));
    apply(&w.client, mesh_snapshot(&w.client, w.server.inbound, WEB_URI, protocol));
    for (int i = 0; i < 2; i++) {
        expect_greeting(w.server.inbound); /* in plaintext */
        expect_greeting(w.client.outbound);
    }
    CHECK(proxy_live(w.client.proxy, "weft_handshakes_full_total") > 0);
    mesh_stop(&w);
}

TEST(a_declared_service_greets_callers_of_a_permissive_port)
{
    greets_all(APP_TCP);
}

TEST(an_undeclared_service_greets_callers_too)
{
    greets_all(APP_SNIFF);
}

static void await_connections(struct origin *o, int count)
{
    for (int i = 0; i < PATIENCE_MS / 2 && atomic_load(&o->connections) < count; i++)
        nap_ms(2);
    CHECK_INT(atomic_load(&o->connections), count);
}

TEST(a_late_request_is_still_detected_as_http)
{
    struct mesh w;
    struct message m;
    int fd;

    mesh_start(&w, 0, ORIGIN_HTTP, APP_SNIFF, MTLS_PERMISSIVE);
    fd = dial(w.server.inbound);
    await_connections(&w.o, 1); /* it might have greeted */
    CHECK(put_all(fd, "G", 1));
    nap_ms(5);
    CHECK_INT(ask(fd, "ET /headers HTTP/1.1\r\nHost: svc.test\r\n\r\n", &m), 200);
    CHECK(m.text && strstr(m.text, "server: istio-envoy\r\n"));
    message_free(&m);
    close(fd);
    mesh_stop(&w);
}

/* ---- policy ---- */

/* As `apply`, with a policy that allows HTTP requests and nothing else. */
static void apply_http_only(struct proxy_node *n, uint16_t app, int64_t detection_ms)
{
    struct snapshot *s = inbound_snapshot(n, app, MTLS_PERMISSIVE, APP_SNIFF);
    struct listener *l = s->listeners[0];

    l->policies = ARENA_NEW(&l->part.arena, struct policy_set);
    *l->policies = (struct policy_set){.action = POLICY_ALLOW, .is_tcp = true};
    l->policy_count = 1;
    s->detection_ms = detection_ms;
    node_apply(n, s);
}

static void check_refusals(struct proxy_node *n, unsigned count)
{
    char line[96];
    struct buf b;

    (void)snprintf(
        line, sizeof(line),
        "weft_policy_matches_total{rule=\"none\",action=\"allow\",dry_run=\"false\"} %u\n", count);
    buf_init(&b, 1 << 20);
    proxy_metrics(n->proxy, &b);
    CHECK(count ? strstr(buf_cstr(&b), line) != NULL
                : strstr(buf_cstr(&b), "weft_policy_matches_total{") == NULL);
    buf_done(&b);
}

static void asks_late(bool by_mesh)
{
    struct mesh w;
    struct message m;
    int fd;

    mesh_start(&w, 0, ORIGIN_HTTP, APP_SNIFF, MTLS_PERMISSIVE);
    apply_http_only(&w.server, w.o.port, 0);
    fd = dial(by_mesh ? w.client.outbound : w.server.inbound);
    /* by now it may be a client of SMTP, which nothing shows from outside; each agent waits */
    nap_ms((by_mesh ? 2 : 1) * LIMIT_SILENT_UNKNOWN_MS + 200);
    CHECK_INT(get(fd, "/", &m), 200);
    message_free(&m);
    close(fd);
    /* an agent that calls for a silent client says that it is TCP */
    check_refusals(&w.server, by_mesh);
    mesh_stop(&w);
}

TEST(a_silent_client_is_not_refused_for_what_it_may_yet_ask)
{
    asks_late(false);
}

TEST(a_silent_client_behind_another_agent_is_not_refused)
{
    asks_late(true);
}

TEST(a_client_that_stays_silent_is_refused_once)
{
    struct mesh w;
    char byte;
    int fd;

    mesh_start(&w, 0, ORIGIN_HTTP, APP_SNIFF, MTLS_PERMISSIVE);
    apply_http_only(&w.server, w.o.port, LIMIT_SILENT_UNKNOWN_MS + 100);
    fd = dial(w.server.inbound);
    CHECK(recv(fd, &byte, 1, 0) <= 0);
    close(fd);
    CHECK_INT(atomic_load(&w.o.connections), 0);
    check_refusals(&w.server, 1);
    mesh_stop(&w);
}

/* ---- a network that loses the first packet of a connection, and brings it later ---- */

struct slow_way {
    struct mesh *mesh;
    int fd;
    uint16_t port;
    pthread_t thread;
};

static bool pass(int from, int to)
{
    char text[4096];
    ssize_t n = recv(from, text, sizeof(text), 0);

    return n > 0 && put_all(to, text, (size_t)n);
}

static void relay(int a, int b)
{
    struct pollfd p[2] = {{.fd = a, .events = POLLIN}, {.fd = b, .events = POLLIN}};

    while (poll(p, 2, PATIENCE_MS) > 0) {
        if ((p[0].revents && !pass(a, b)) || (p[1].revents && !pass(b, a)))
            return;
    }
}

/* The first caller's bytes reach the server when it has given up to wait for them. */
static void *carry(void *arg)
{
    struct slow_way *way = arg;

    for (int i = 0;; i++) {
        int from = accept(way->fd, NULL, NULL), to;

        if (from < 0)
            return NULL;
        to = dial(way->mesh->server.inbound);
        if (i == 0)
            await_connections(&way->mesh->o, 1);
        if (i == 0 && way->mesh->o.mode == ORIGIN_BANNER)
            (void)pass(to, from);
        relay(from, to);
        close(from);
        close(to);
    }
}

static void calls_late(enum origin_mode mode, int connections)
{
    struct mesh w;
    struct slow_way way = {.mesh = &w};
    char text[16] = "";
    int fd;

    mesh_start(&w, 0, mode, APP_TCP, MTLS_PERMISSIVE);
    way.fd = listen_any(&way.port);
    pthread_create(&way.thread, NULL, carry, &way);
    node_apply(&w.client, mesh_snapshot(&w.client, way.port, WEB_URI, APP_TCP));
    fd = dial(w.client.outbound);
    CHECK(put_all(fd, "220 ready\n", 10)); /* what the server says, or echoes */
    CHECK_INT(recv(fd, text, 10, MSG_WAITALL), 10);
    CHECK_TEXT(text, "220 ready\n");
    close(fd);
    CHECK(node_is_quiet(&w.client));
    CHECK_INT(atomic_load(&w.o.connections), connections);
    CHECK_INT(proxy_live(w.server.proxy, "weft_handshakes_full_total"), 1);
    shutdown(way.fd, SHUT_RDWR);
    pthread_join(way.thread, NULL);
    close(way.fd);
    mesh_stop(&w);
}

TEST(a_late_client_hello_begins_mutual_tls)
{
    calls_late(ORIGIN_ECHO, 2);
}

TEST(a_caller_of_the_mesh_that_was_greeted_in_plaintext_calls_again)
{
    calls_late(ORIGIN_BANNER, 2);
}
