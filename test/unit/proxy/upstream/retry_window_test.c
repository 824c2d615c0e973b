/* How many retries a budget over time allows. The clock is a number. */
#include "proxy/upstream/retry_window.h"

#include "mesh/snapshot/snapshot.h"
#include "test/test.h"

static struct retry_window window;
static struct cluster cluster;
static int64_t now;

static void begin(struct cluster_limits limits)
{
    retry_window_init(&window);
    cluster = (struct cluster){.limits = limits};
    now = 123456;
}

/* Make requests that each want three retries, and return how many were allowed. */
static unsigned fail_all(unsigned requests, int64_t every_ms, bool may_use_reserve)
{
    struct retry_ticket ticket;
    unsigned allowed = 0;

    for (unsigned i = 0; i < requests; i++, now += every_ms) {
        retry_window_count(&window, &cluster, now);
        for (int k = 0; k < 3; k++)
            allowed += retry_window_take(&window, &cluster, may_use_reserve, now, &ticket);
    }
    return allowed;
}

static void succeed(unsigned requests)
{
    while (requests-- > 0)
        retry_window_count(&window, &cluster, now);
}

static const struct cluster_limits fifth = {
    .has_retry_budget = true, .retry_share = 200000, .retries = 3, .retry_window_ms = 10000};

TEST(a_rule_without_an_interval_replaces_the_default)
{
    CHECK(!retry_window_applies(&(struct cluster){.kind = CLUSTER_LOCAL}));
    CHECK(retry_window_applies(&(struct cluster){0}));
    CHECK(retry_window_applies(&(struct cluster){.limits = fifth}));
    CHECK(!retry_window_applies(&(struct cluster){.limits.has_retry_budget = true}));
}

TEST(retries_are_a_share_of_the_requests_or_the_minimum)
{
    unsigned allowed;

    begin(fifth);
    CHECK_INT(fail_all(10, 1, true), 3);
    CHECK_INT(fail_all(990, 1, true), 197);
    allowed = fail_all(6000, 10, true);
    CHECK(allowed >= 1190 && allowed <= 1210);
    retry_window_done(&window);
}

TEST(requests_and_retries_leave_the_window)
{
    begin(fifth);
    succeed(1000);
    now += 8900;
    CHECK_INT(fail_all(10, 0, true), 30);
    now += 1200; /* the requests have left, and the retries have not */
    CHECK_INT(fail_all(10, 0, true), 0);
    now += 10000;
    CHECK_INT(fail_all(10, 0, true), 3);
    retry_window_done(&window);
}

TEST(a_shorter_interval_takes_effect_at_once)
{
    begin(fifth);
    cluster.limits.retry_window_ms = 3600000;
    CHECK_INT(fail_all(2, 0, true), 3);
    cluster.limits.retry_window_ms = 1000;
    CHECK_INT(fail_all(1, 1000, true), 0);
    CHECK_INT(fail_all(1, 0, true), 3);
    retry_window_done(&window);
}

TEST(the_default_has_a_reserve_that_refills_slowly)
{
    begin((struct cluster_limits){0});
    CHECK_INT(fail_all(1, 0, false), 0);
    CHECK_INT(fail_all(5, 0, true), 10);
    CHECK_INT(fail_all(61, 1000, true), 20);
    now += 30000;
    CHECK_INT(fail_all(1000, 0, true), 100);
    retry_window_done(&window);
}

TEST(only_the_default_returns_retries_that_succeed)
{
    for (int is_default = 0; is_default <= 1; is_default++) {
        struct retry_ticket ticket;
        unsigned allowed = 0;

        begin(is_default ? (struct cluster_limits){0} : fifth);
        for (int i = 0; i < 1000; i++) {
            succeed(1);
            if (!retry_window_take(&window, &cluster, true, now, &ticket))
                continue;
            allowed++;
            retry_window_return(&window, &ticket);
        }
        CHECK_INT(allowed, is_default ? 1000 : 200);
        retry_window_done(&window);
    }
}

TEST(a_retry_that_has_left_the_window_returns_nothing)
{
    struct retry_ticket ticket;

    begin((struct cluster_limits){0});
    succeed(10);
    CHECK(retry_window_take(&window, &cluster, false, now, &ticket));
    now += 10000;
    succeed(9);
    retry_window_return(&window, &ticket);
    CHECK_INT(fail_all(1, 0, false), 1);
    retry_window_done(&window);
}
