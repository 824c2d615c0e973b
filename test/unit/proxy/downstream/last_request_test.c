/* A local client's request with "Connection: close", whose connection ends without lingering. */
#include "test/unit/fixtures/mesh_world.h"

#include <poll.h>

TESTS_USE_SYSTEM_CLOCK() /* such a socket is watched only after a while */

static int ask_last(uint16_t port, const char *path)
{
    char text[128];
    int fd = dial(port);
    int n = snprintf(text, sizeof(text),
                     "GET %s HTTP/1.1\r\nHost: svc.test\r\nConnection: close\r\n\r\n", path);

    CHECK(put_all(fd, text, (size_t)n));
    return fd;
}

static void await_response(int fd)
{
    CHECK_INT(poll(&(struct pollfd){.fd = fd, .events = POLLIN}, 1, PATIENCE_MS), 1);
}

/* Return the size of the response's body. */
static size_t read_and_close(int fd)
{
    struct message m;
    size_t bytes;

    CHECK_INT(call(fd, "", 0, &m), 200);
    bytes = m.body_n;
    message_free(&m);
    close(fd);
    return bytes;
}

static void start(struct mesh *w)
{
    mesh_start(w, 0, ORIGIN_HTTP, APP_HTTP, MTLS_PERMISSIVE);
}

/* A lingering socket would discard the bytes, and a closed one answers with a reset. */
TEST(the_connection_is_closed_at_once_and_late_bytes_lose_no_response)
{
    struct pollfd end = {0};
    struct mesh w;

    start(&w);
    end.fd = ask_last(w.client.outbound, "/headers");
    /* Bytes that arrive before the response has ended make the proxy linger. */
    CHECK_INT(poll(&(struct pollfd){.fd = end.fd, .events = POLLRDHUP}, 1, PATIENCE_MS), 1);
    for (int i = 0; i < 25 && !(end.revents & POLLHUP); i++) {
        CHECK(put_all(end.fd, "\r\n", 2) || errno == EPIPE);
        CHECK(poll(&end, 1, 20) >= 0);
    }
    CHECK(end.revents & POLLHUP);
    CHECK(read_and_close(end.fd) > 0);
    mesh_stop(&w);
}

TEST(a_response_that_waits_for_a_slow_reader_survives_late_bytes)
{
    struct mesh w;
    int fd;

    start(&w);
    fd = ask_last(w.client.outbound, "/big");
    await_response(fd);
    nap_ms(100); /* the kernel takes all of it, and cannot send it */
    CHECK(put_all(fd, "\r\n", 2));
    CHECK_INT(read_and_close(fd), 1 << 20);
    mesh_stop(&w);
}

TEST(a_client_that_leaves_is_noticed)
{
    const struct linger reset = {.l_onoff = 1};
    struct mesh w;
    int fd;

    start(&w);
    fd = ask_last(w.client.outbound, "/hold");
    origin_holds(&w.o, 1);
    CHECK_INT(setsockopt(fd, SOL_SOCKET, SO_LINGER, &reset, sizeof(reset)), 0);
    close(fd);
    CHECK(node_is_quiet(&w.client));
    origin_release(&w.o);
    mesh_stop(&w);
}
