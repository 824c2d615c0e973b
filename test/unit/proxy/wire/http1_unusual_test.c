#include "test/test.h"

#include "proxy/wire/http1.h"
#include "proxy/wire/http1_unusual.h"

TEST(only_one_plain_length_is_unambiguous)
{
    static const struct {
        const char *fields;
        bool is_ambiguous;
    } rows[] = {
        {"Host: a\r\n", false},
        {"Content-Length: 4\nHost: a\n", false},
        {"transfer-encoding:  Chunked \r\n", false},
        {"X-Long: a\r\n b\r\n", false},
        {"Content-Length: 4\r\n\r\nContent-Length: 5\r\n", false}, /* in the body */
        {"Content-Length: 4\r\nContent-Length: 4\r\n", true},
        {"Content-Length: 4\nTransfer-Encoding: chunked\n", true},
        {"Content-Length: 0x4\r\n", true},
        {"Content-Length: 4\r\n 2\r\n", true},
        {"Content_Length: 4\r\n", true},
        {"Content-Length\r\n", true},
        {" Transfer-Encoding: chunked\r\n", true},
        {"Transfer-Encoding\t: chunked\r\n", true},
        {"Transfer-Encoding: gzip, chunked\r\n", true},
        {"X-A: b\rContent-Length: 4\r\n", true},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        char text[128];

        (void)snprintf(text, sizeof(text), "POST ftp://a/ HTTP/1.1\r\n%s\r\n", rows[i].fields);
        if (http1_may_have_two_lengths(str_from(text)) != rows[i].is_ambiguous)
            fail_msg("%s", rows[i].fields);
    }
    CHECK(http1_may_have_two_lengths(STR("PUT / HTTP/1.0\nTransfer-Encoding: chunked\n\n")));
}

TEST(only_what_an_exchange_cannot_carry_is_unusual)
{
    static const struct {
        const char *start, *fields;
        bool is_unusual, has_login;
    } rows[] = {
        {"GET /", "Authorization: Negotiate YII=\r\n", false, true},
        {"GET /", "Proxy-Authorization: ntlm\tTlRM\r\n", false, true},
        {"POST /", "Authorization: Kerberos YII=\r\n", false, true},
        {"GET /", "Authorization: Bearer NTLM\r\n", false, false},
        {"GET http://b/", "", false, false},
        {"CONNECT b:443", "", true, false},
        {"PUT /", "Content-Type: application/json\r\nExpect: 100-continue\r\n", false, false},
        {"PUT /", "Content-Type: audio/mpeg\r\nContent-Length: 0\r\n", false, false},
        {"POST /", "Expect: 100-continue\r\n", false, false},
        {"PUT /", "Content-Type: audio/mpeg\r\n", true, false},
        {"PUT /", "Content-Type: text/plain\r\nIce-Public: 0\r\n", true, false},
        {"PUT /", "Expect: 100-continue\r\n", true, false},
        {"SOURCE /", "", true, false},
        {"GET /", "Connection: upgrade\r\nUpgrade: TLS/1.2\r\n", false, false},
        {"OPTIONS *", "Connection: upgrade\r\nUpgrade: TLS/1.2\r\n", true, false},
        /* as nginx passes on an offer */
        {"POST /", "Connection: upgrade\r\nUpgrade: h2c\r\nHTTP2-Settings: AA\r\n", false, false},
        {"POST /", "Connection: upgrade\r\nUpgrade: h2c\r\n", true, false},
        {"POST /", "Connection: upgrade\r\nUpgrade: tcp\r\n", true, false},
        {"POST /", "Connection: upgrade\r\nUpgrade: SPDY/3.1\r\n", false, false},
        {"POST /", "Connection: upgrade\r\nUpgrade: SPDY/3.1\r\nContent-Length: 1\r\n", true,
         false},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct http_head h;
        struct arena a;
        unsigned status;
        struct str text;

        arena_init(&a);
        text = arena_printf(&a, "%s HTTP/1.1\r\nHost: a\r\n%s\r\n", rows[i].start, rows[i].fields);
        if (http1_parse_head(text.p, text.n, true, &a, &h, &status) ||
            http1_is_unusual(&h) != rows[i].is_unusual ||
            h.has_connection_login != rows[i].has_login)
            fail_msg("%s", text.p);
        arena_done(&a);
    }
}
