/* Callers without mutual TLS are remembered, within bounds. */
#include "proxy/worker/plaintext.h"

#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "test/test.h"

static struct addr ip(const char *text)
{
    struct addr a = {0};

    CHECK(addr_parse_ip(str_from(text), &a));
    return a;
}

TEST(only_changes_since_the_last_report_are_read)
{
    struct addr one = ip("10.0.0.1"), two = ip("fd00::1");
    struct plaintext_caller *got;
    struct plaintext p;
    uint64_t last;
    size_t n;

    plaintext_init(&p);
    CHECK(!plaintext_read(&p, 0, &n, &last));
    plaintext_enter(&p, &one, 80, 1000);
    plaintext_enter(&p, &one, 80, 2000);
    plaintext_enter(&p, &one, 81, 2000);
    plaintext_enter(&p, &two, 80, 2000);
    got = plaintext_read(&p, 0, &n, &last);
    CHECK_INT(n, 3);
    CHECK(addr_same_ip(&got[0].at, &one));
    CHECK_INT(got[0].at.port, 80);
    CHECK_INT(got[0].open, 2);
    mem_free(got);
    CHECK(!plaintext_read(&p, last, &n, &last));
    CHECK_INT(n, 0);
    plaintext_leave(&p, &two, 80, 3000);
    plaintext_leave(&p, &two, 99, 3000); /* never came */
    got = plaintext_read(&p, last, &n, &last);
    CHECK_INT(n, 1);
    CHECK_INT(got[0].open, 0);
    CHECK_INT(got[0].last_ms, 3000);
    mem_free(got);
    plaintext_done(&p);
}

TEST(a_caller_that_bypasses_the_agent_stays_listed_beside_its_mutual_tls)
{
    struct addr one = ip("10.0.0.1");
    struct plaintext_caller *got;
    struct plaintext p;
    uint64_t last;
    size_t n;

    plaintext_init(&p);
    plaintext_note_direct(&p, &one, 80, 1000);
    plaintext_clear(&p, &one, 80);
    got = plaintext_read(&p, 0, &n, &last);
    CHECK_INT(n, 1);
    CHECK(!got[0].is_mutual && got[0].open == 0 && got[0].last_ms == 1000);
    mem_free(got);
    plaintext_done(&p);
}

TEST(a_caller_whose_host_has_joined_is_reported_as_such)
{
    struct addr one = ip("10.0.0.1");
    struct plaintext_caller *got;
    struct plaintext p;
    uint64_t last;
    size_t n;

    plaintext_init(&p);
    plaintext_clear(&p, &one, 80); /* never came */
    plaintext_enter(&p, &one, 80, 1000);
    plaintext_clear(&p, &one, 80); /* it still has the other connection */
    got = plaintext_read(&p, 0, &n, &last);
    CHECK(n == 1 && !got[0].is_mutual);
    mem_free(got);
    plaintext_leave(&p, &one, 80, 2000);
    got = plaintext_read(&p, last, &n, &last);
    CHECK(n == 1 && got[0].is_mutual);
    mem_free(got);
    plaintext_enter(&p, &one, 80, 2000);
    plaintext_leave(&p, &one, 80, 2000);
    got = plaintext_read(&p, last, &n, &last);
    CHECK(n == 1 && !got[0].is_mutual);
    mem_free(got);
    plaintext_clear(&p, &one, 80);
    got = plaintext_read(&p, last, &n, &last);
    CHECK(n == 1 && got[0].is_mutual);
    mem_free(got);
    plaintext_clear(&p, &one, 80);
    CHECK(!plaintext_read(&p, last, &n, &last));
    plaintext_enter(&p, &one, 80, 3000);
    got = plaintext_read(&p, last, &n, &last);
    CHECK(n == 1 && !got[0].is_mutual);
    mem_free(got);
    plaintext_done(&p);
}

TEST(the_caller_that_left_longest_ago_makes_room)
{
    struct addr a = {.family = 4, .ip = {10}};
    struct plaintext_caller *got;
    struct plaintext p;
    uint64_t last;
    size_t n;

    plaintext_init(&p);
    for (unsigned i = 0; i <= LIMIT_PLAINTEXT_CALLERS; i++) {
        a.ip[2] = (uint8_t)(i >> 8);
        a.ip[3] = (uint8_t)i;
        plaintext_enter(&p, &a, 80, 1000 + i);
        if (i > 0) /* the first one stays */
            plaintext_leave(&p, &a, 80, 1000 + i);
    }
    got = plaintext_read(&p, 0, &n, &last);
    CHECK_INT(n, LIMIT_PLAINTEXT_CALLERS);
    CHECK_INT(got[0].open, 1);
    for (size_t i = 0; i < n; i++)
        CHECK(got[i].last_ms != 1001);
    mem_free(got);
    plaintext_done(&p);
}
