/* maxRequestBytes of a route. HTTP/2 is in test/e2e/gateway/test_gateway_features.py. */
#include "test/unit/fixtures/gateway_world.h"

#define LIMITS                                                                                     \
    ROUTES("{match: [{uri: {prefix: /free}}], " TO_WEB "}, {" TO_WEB ", maxRequestBytes: 10}")
#define POST(path) "POST " path " HTTP/1.1\r\nHost: a\r\n"
#define CHUNKED    "Transfer-Encoding: chunked\r\n\r\n"

static struct gateway_world g;

TEST(an_announced_length_is_refused_before_the_application_is_called)
{
    gateway_start(&g, ORIGIN_HTTP);
    gateway_apply(&g, LIMITS);
    CHECK_INT(gateway_send(&g, g.port, POST("/") "Content-Length: 11\r\n\r\n"), 413);
    CHECK_INT(
        gateway_send(&g, g.port, POST("/") "Content-Length: 11\r\nExpect: 100-continue\r\n\r\n"),
        413);
    CHECK_INT(atomic_load(&g.instances[0].connections), 0);
    CHECK_INT(gateway_send(&g, g.port, POST("/") "Content-Length: 10\r\n\r\n0123456789"), 200);
    CHECK_INT(gateway_send(&g, g.port, POST("/free") "Content-Length: 11\r\n\r\n0123456789a"), 200);
    gateway_stop(&g);
}

/* Send a first chunk, wait until the application is called, and send the rest. */
static int send_in_two_parts(const char *rest)
{
    static const char first[] = POST("/") CHUNKED "6\r\n012345\r\n";
    const int before = atomic_load(&g.instances[0].connections);
    int fd = dial(g.port), status;

    CHECK(put_all(fd, first, strlen(first)));
    for (int i = 0; atomic_load(&g.instances[0].connections) == before; i++) {
        CHECK(i < PATIENCE_MS / 2);
        nap_ms(2);
    }
    message_free(&g.reply);
    status = ask(fd, rest, &g.reply);
    close(fd);
    return status;
}

TEST(a_chunked_body_is_cut_off_at_the_limit)
{
    gateway_start(&g, ORIGIN_HTTP);
    gateway_apply(&g, LIMITS);
    CHECK_INT(send_in_two_parts("5\r\n6789a\r\n0\r\n\r\n"), 413);
    CHECK_INT(send_in_two_parts("4\r\n6789\r\n0\r\n\r\n"), 200);
    CHECK_INT(gateway_send(&g, g.port, POST("/") CHUNKED "b\r\n0123456789a\r\n0\r\n\r\n"), 413);
    CHECK_INT(atomic_load(&g.instances[0].requests), 1);
    gateway_stop(&g);
}

TEST(a_websocket_has_no_limit)
{
    static const char upgrade[] =
        "GET / HTTP/1.1\r\nHost: a\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n";
    char text[1024] = "";
    int fd;

    gateway_start(&g, ORIGIN_UPGRADE);
    gateway_apply(&g, LIMITS);
    fd = dial(g.port);
    CHECK(put_all(fd, upgrade, strlen(upgrade)));
    for (size_t n = 0; !strstr(text, "\r\n\r\n"); n++)
        CHECK(n + 1 < sizeof(text) && recv(fd, text + n, 1, 0) == 1);
    CHECK(put_all(fd, text, 40) && recv(fd, text, 40, MSG_WAITALL) == 40);
    close(fd);
    gateway_stop(&g);
}

TEST(a_delegate_can_only_lower_the_limit)
{
    gateway_start(&g, ORIGIN_HTTP);
    gateway_apply(&g, ROUTES("{delegate: {name: team}, maxRequestBytes: 3}")
                          DOCUMENT("networking.istio.io", "VirtualService", "team",
                                   "{http: [{match: [{uri: {exact: /low}}], " TO_WEB
                                   ", maxRequestBytes: 2}, {match: [{uri: {exact: /high}}], " TO_WEB
                                   ", maxRequestBytes: 9}, {" TO_WEB "}]}"));
    CHECK_INT(gateway_send(&g, g.port, POST("/low") "Content-Length: 3\r\n\r\nabc"), 413);
    CHECK_INT(gateway_send(&g, g.port, POST("/high") "Content-Length: 3\r\n\r\nabc"), 200);
    CHECK_INT(gateway_send(&g, g.port, POST("/high") "Content-Length: 4\r\n\r\nabcd"), 413);
    CHECK_INT(gateway_send(&g, g.port, POST("/") "Content-Length: 4\r\n\r\nabcd"), 413);
    gateway_stop(&g);
}
