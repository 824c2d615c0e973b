#include "cmd/modules/acme/server/acme_reply.h"

#include "mesh/format/json.h"
#include "proxy/wire/http.h"
#include "test/test.h"

#define NOW_MS 784111717000LL /* Sun, 06 Nov 1994 08:48:37 GMT */

TEST(retry_after_is_seconds_or_a_date_by_the_clock_of_the_authority)
{
    static const struct {
        const char *value, *date;
        int64_t want_ms;
    } rows[] = {
        {"15", "", 15000},
        {"99999999999999", "", ACME_WAIT_MAX_MS},
        {"Sun, 06 Nov 1994 08:49:37 GMT", "", 60000},
        {"Sunday, 06-Nov-94 08:49:37 GMT", "", 60000},
        {"Sun Nov  6 08:49:37 1994", "", 60000},
        {"Sun, 06 Nov 1994 08:49:37 GMT", "Sun, 06 Nov 1994 08:49:30 GMT", 7000},
        {"Sun, 06 Nov 1994 08:00:00 GMT", "", 0},
        {"-1", "", 0},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct http_head h;
        struct arena a;

        arena_init(&a);
        http_head_init(&h, &a, false);
        http_add(&h, STR("retry-after"), str_from(rows[i].value));
        http_add(&h, STR("date"), str_from(rows[i].date));
        CHECK_INT(acme_retry_after_ms(&h, NOW_MS), rows[i].want_ms);
        arena_done(&a);
    }
}

static const struct node *parse(struct arena *a, const char *text)
{
    struct node *n = NULL;
    struct err err;

    CHECK_INT(json_read(str_from(text), a, &n, &err), 0);
    return n;
}

TEST(a_problem_is_one_line_and_names_its_hosts)
{
    const struct node *n;
    struct arena a;

    arena_init(&a);
    n = parse(&a, "{\"type\":\"urn:ietf:params:acme:error:compound\",\"detail\":\"two\\nlines\","
                  "\"subproblems\":[{\"detail\":\"CAA\",\"identifier\":{\"value\":\"a.test\"}}]}");
    CHECK_STR(acme_problem_text(n, STR("none"), &a), "two lines [compound]; a.test: CAA");
    CHECK(acme_problem_about(n, STR("a.test")) && !acme_problem_about(n, STR("b.test")));
    n = parse(&a, "{\"type\":\"urn:ietf:params:acme:error:rejectedIdentifier\","
                  "\"detail\":\"not for \\\"www.a.test\\\"\"}");
    CHECK(acme_problem_about(n, STR("www.a.test")) && !acme_problem_about(n, STR("a.test")));
    CHECK_STR(acme_problem_text(NULL, STR("Bad\x1b[Gateway\n"), &a), "Bad [Gateway");
    arena_done(&a);
}

TEST(a_window_that_ends_before_it_begins_is_no_advice)
{
    struct arena a;
    int64_t at_ms = 0;

    arena_init(&a);
    CHECK(!acme_renewal_time(parse(&a, "{\"suggestedWindow\":{\"start\":\"1970-01-01T00:00:09Z\","
                                       "\"end\":\"1970-01-01T00:00:05Z\"}}"),
                             STR("a.b"), &at_ms));
    CHECK(acme_renewal_time(parse(&a, "{\"suggestedWindow\":{\"start\":\"1970-01-01T00:00:05Z\","
                                      "\"end\":\"1970-01-01T00:00:09Z\"}}"),
                            STR("a.b"), &at_ms));
    CHECK(at_ms >= 5000 && at_ms < 9000);
    arena_done(&a);
}
