#include "cmd/server/hosts/join_address.h"
#include "mesh/format/json.h"
#include "test/test.h"

TEST(a_host_gets_the_source_of_its_connection_unless_that_is_a_balancer)
{
    static const struct {
        const char *own, *dialled, *source, *server, *expected;
    } cases[] = {
        {"10.0.0.7", "10.0.0.1:15012", "10.0.0.7", "10.0.0.1:15012", "10.0.0.7"},
        /* NAT before the host, and before both */
        {"10.9.0.7", "10.0.0.1:15012", "10.0.0.7", "10.0.0.1:15012", "10.0.0.7"},
        {"10.9.0.7", "192.0.2.1:15012", "198.51.100.7", "10.0.0.1:15012", "198.51.100.7"},
        /* a balancer: with one address, with two, and on the server's machine */
        {"192.0.2.7", "192.0.2.2:15012", "192.0.2.2", "192.0.2.1:15012", "192.0.2.7"},
        {"10.0.0.7", "10.0.0.2:15012", "10.0.1.3", "10.0.0.1:15012", "10.0.0.7"},
        {"10.0.0.7", "10.0.0.1:443", "127.0.0.1", "127.0.0.1:15012", "10.0.0.7"},
        /* forwarded by a server of release 0.3.0 */
        {"10.0.0.7", "10.0.0.2:15012", "10.0.0.2", "", "10.0.0.7"},
        {"10.9.0.7", "10.0.0.1:15012", "10.0.0.7", "", "10.0.0.7"},
        /* the host says nothing of use */
        {"127.0.0.1", "127.0.0.1:9000", "10.0.0.7", "10.0.0.1:15012", "10.0.0.7"},
        {"", "", "10.0.0.2", "10.0.0.1:15012", "10.0.0.2"},
    };

    for (size_t i = 0; i < COUNT(cases); i++) {
        struct addr source, server = {0}, found;
        char text[ADDR_TEXT_MAX];
        struct node *request;
        struct arena a;
        struct err err;

        arena_init(&a);
        CHECK(addr_parse_ip(str_from(cases[i].source), &source));
        CHECK(!cases[i].server[0] || addr_parse(str_from(cases[i].server), &server));
        CHECK_INT(json_read(arena_printf(&a, "{\"localAddress\":\"%s\",\"dialled\":[\"%s\"]}",
                                         cases[i].own, cases[i].dialled),
                            &a, &request, &err),
                  0);
        found = join_address(&source, &server, request);
        CHECK_TEXT(addr_format_ip(&found, text), cases[i].expected);
        arena_done(&a);
    }
}
