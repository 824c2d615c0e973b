/* Which first bytes of a tunnel could be a request. */
#include "proxy/auth/tunnel_screen.h"

#include "test/corpus.h"

static const struct {
    struct str bytes;
    enum screen_state want;
} rows[] = {
    {STR_INIT("GET /"), SCREEN_REQUEST},
    {STR_INIT("GET x"), SCREEN_REQUEST}, /* HTTP/0.9 */
    {STR_INIT("post\t/"), SCREEN_REQUEST},
    {STR_INIT("\r\n\r\n  POST \x1c /"), SCREEN_REQUEST},
    {STR_INIT("POST\xa0x\x85http/"), SCREEN_REQUEST},
    {STR_INIT("POST \0 HTTP/"), SCREEN_REQUEST},
    {STR_INIT("OPTIONS * HTTP/"), SCREEN_REQUEST},
    {STR_INIT("PRI * HTTP/"), SCREEN_REQUEST},
    {STR_INIT("A-METHOD-OF-MORE-THAN-TWENTY-LETTERS /"), SCREEN_REQUEST},
    {STR_INIT("\x16"), SCREEN_REQUEST},
    {STR_INIT("PROXY "), SCREEN_REQUEST},
    {STR_INIT("\r\n\r\n\0"), SCREEN_REQUEST},
    {STR_INIT("\0\0\0\x08\x04\xd2\x16/ GET / HTTP/1.1"), SCREEN_OTHER}, /* PostgreSQL */
    {STR_INIT("*2\r\n$3\r\nGET\r\n$1\r\n/\r\n"), SCREEN_OTHER},         /* Redis */
    {STR_INIT("get key\r\n"), SCREEN_OTHER},                            /* memcached */
    {STR_INIT("EHLO shop\r\nGET / HTTP/1.1\r\n"), SCREEN_OTHER},
    {STR_INIT("TARGET x\n"), SCREEN_OTHER},
    {STR_INIT("ping"), SCREEN_METHOD},
};

TEST(the_verdict_is_the_same_however_the_bytes_are_divided)
{
    for (size_t i = 0; i < COUNT(rows); i++) {
        struct str bytes = rows[i].bytes;

        for (size_t cut = 0; cut <= bytes.n; cut++) {
            struct tunnel_screen s = {0};

            tunnel_screen_add(&s, str_sub(bytes, 0, cut));
            tunnel_screen_add(&s, str_sub(bytes, cut, bytes.n));
            CHECK_INT(s.state, rows[i].want);
        }
    }
}

TEST(a_first_line_without_end_counts_as_a_request)
{
    struct tunnel_screen s = {0};

    for (size_t i = 0; i < TUNNEL_SCREEN_BYTES; i++)
        tunnel_screen_add(&s, STR("\n"));
    CHECK(!tunnel_screen_is_decided(&s));
    tunnel_screen_add(&s, STR("\n"));
    CHECK_INT(s.state, SCREEN_REQUEST);
}
