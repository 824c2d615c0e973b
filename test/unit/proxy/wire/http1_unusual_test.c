#include "test/test.h"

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
