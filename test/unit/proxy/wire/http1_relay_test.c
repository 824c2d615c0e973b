#include "test/test.h"

#include "proxy/wire/http1_relay.h"

#define GET      "GET /a b HTTP/1.1\r\nHost: a\r\n\r\n"
#define POST     "POST /a b HTTP/1.1\r\nHost: a\r\n"
#define CONNECT  "CONNECT b:443 HTTP/1.1\r\n\r\n"
#define NEXT     "GET / HTTP/1.1\r\nHost: b\r\n\r\n" /* 27 bytes */
#define EMPTY(s) "HTTP/1.1 " #s " X\r\nContent-Length: 0\r\n\r\n"

/* Returns how many bytes have passed to the server. */
static size_t feed(struct http1_relay *r, const char *text, size_t piece, bool is_client)
{
    size_t passed = 0;

    for (size_t at = 0; at == 0 || at < strlen(text); at += piece) {
        struct bytes b;

        bytes_init(&b);
        bytes_append(&b, str_sub(str_from(text), at, piece));
        if (!is_client) {
            http1_relay_from_server(r, &b);
            bytes_done(&b);
        }
        http1_relay_from_client(r, &b, false);
        passed += b.n;
        bytes_done(&b);
    }
    return passed;
}

TEST(http_goes_on_only_after_two_complete_messages)
{
    static const struct {
        const char *request, *response, *next;
        enum http1_relay_state state;
    } rows[] = {
        {GET, EMPTY(200), NEXT, HTTP1_RELAY_OVER},
        {GET, EMPTY(200), "\r\n" NEXT, HTTP1_RELAY_OVER},
        {GET, EMPTY(401), NEXT, HTTP1_RELAY_OVER},
        {GET, "HTTP/1.1 100 X\r\n\r\n" EMPTY(200), NEXT, HTTP1_RELAY_OVER},
        {GET, "HTTP/1.1 304 X\r\nContent-Length: 9\r\n\r\n", NEXT, HTTP1_RELAY_OVER},
        {"HEAD /a b HTTP/1.0\n\n", "HTTP/1.0 200\nContent-Length: 9\n\n", NEXT, HTTP1_RELAY_OVER},
        {CONNECT, EMPTY(403), CONNECT, HTTP1_RELAY_OVER},
        /* a body is no request */
        {POST "Content-Length: 27\r\n\r\n" NEXT, EMPTY(200), NEXT, HTTP1_RELAY_OVER},
        {POST "Content-Length: 27\r\n\r\n", EMPTY(200), NEXT, HTTP1_RELAY_OPEN},
        {POST "Transfer-Encoding: chunked\r\n\r\n1b;x\r\n" NEXT "\r\n0\r\nA: b\r\n\r\n", EMPTY(200),
         NEXT, HTTP1_RELAY_OVER},
        {POST "Transfer-Encoding: chunked\r\n\r\n1b\r\n", EMPTY(200), NEXT, HTTP1_RELAY_OPEN},
        {GET, "", NEXT, HTTP1_RELAY_WAITING},
        {GET, "HTTP/1.1 200 X\r\nContent-Length: 2\r\n\r\na", NEXT, HTTP1_RELAY_WAITING},
        {CONNECT, EMPTY(407), CONNECT, HTTP1_RELAY_OPEN},
        {CONNECT, EMPTY(200), NEXT, HTTP1_RELAY_OPAQUE},
        {GET, "HTTP/1.1 101 X\r\n", NEXT, HTTP1_RELAY_OPAQUE},
        {GET, "HTTP/1.0 200 X\r\n\r\n", NEXT, HTTP1_RELAY_OPAQUE},
        {GET, "ICY 200 OK\r\n", NEXT, HTTP1_RELAY_OPAQUE},
        {GET, "", "\xff\xfbmusic", HTTP1_RELAY_OPAQUE},
        {"OPTIONS * RTSP/1.0\r\n\r\n", EMPTY(200), NEXT, HTTP1_RELAY_OPAQUE},
        {POST "Content-Length: 0\r\nContent-Length: 27\r\n\r\n", EMPTY(200), NEXT,
         HTTP1_RELAY_OPAQUE},
        {POST "Content-Length: 0\r\n 27\r\n\r\n", EMPTY(200), NEXT, HTTP1_RELAY_OPAQUE},
        {POST "A: b\rContent-Length: 27\r\n\r\n", EMPTY(200), NEXT, HTTP1_RELAY_OPAQUE},
        {POST "Content-Length: 0000000000000000000000000000000000000000000000000000000027\r\n\r\n",
         EMPTY(200), NEXT, HTTP1_RELAY_OPAQUE},
    };

    for (size_t i = 0; i < 4 * COUNT(rows); i++) {
        const size_t row = i / 4, piece = i & 1 ? 1 : 1000;
        const bool is_held =
            rows[row].state == HTTP1_RELAY_OVER || rows[row].state == HTTP1_RELAY_WAITING;
        struct http1_relay *r = http1_relay_new(str_from(rows[row].request));
        size_t passed = feed(r, rows[row].request, piece, true);

        passed += feed(r, i & 2 ? rows[row].next : rows[row].response, piece, i & 2);
        passed += feed(r, i & 2 ? rows[row].response : rows[row].next, piece, !(i & 2));
        if (http1_relay_state(r) != rows[row].state ||
            passed != strlen(rows[row].request) + (is_held ? 0 : strlen(rows[row].next)))
            fail_msg("row %zu, way %zu: state %d after %zu bytes", row, i % 4, http1_relay_state(r),
                     passed);
        http1_relay_free(r, NULL);
    }
}

TEST(a_login_goes_on_at_the_same_host)
{
    struct http1_relay *r = http1_relay_new(STR(GET));

    CHECK(feed(r, GET, 1000, true) + feed(r, EMPTY(401), 1000, false) + feed(r, GET, 1000, true) ==
          2 * strlen(GET));
    CHECK(feed(r, EMPTY(200), 1000, false) + feed(r, GET, 1000, true) == 0);
    CHECK(http1_relay_state(r) == HTTP1_RELAY_OVER);
    http1_relay_free(r, NULL);
}
