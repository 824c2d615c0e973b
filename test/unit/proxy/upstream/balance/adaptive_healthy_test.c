/* The adaptive balancer on services that have no fault, beside least request. */
#include "test/unit/fixtures/balancer_world.h"

/* The default may exceed the worse of two controls by their difference, and by a little more,
 * because two controls may agree by chance. */
static void check_figure(const struct scene *c, double value, double one, double other, double more)
{
    check_at_most(c, value, MAX(one, other) * 1.05 + fabs(one - other) + more);
}

static void check_not_worse_than_controls(struct scene c)
{
    struct result r = run(c), one = run_plain(c), other;

    c.salt = 1;
    other = run_plain(c);
    check_figure(&c, r.failed, one.failed, other.failed, .2);
    check_figure(&c, r.mean_ms, one.mean_ms, other.mean_ms, 1);
    check_figure(&c, r.p50_ms, one.p50_ms, other.p50_ms, 1);
    check_figure(&c, r.p99_ms, one.p99_ms, other.p99_ms, 1);
}

#define LEAD .lead_ms = 10000
/* Four instances at 15% of their capacity, which need 60 calls to warm up. */
#define COLD    .healthy = {.ms = 40}, .slots = 2, .deadline_ms = 1000, .cold = {10, 60}
#define ROLLING LEAD, COLD, .callers = 1, .rate = 30, .restart_gap_ms = 15000
/* Four instances at 80% of their capacity, and two more. */
#define ADDED                                                                                      \
    LEAD, .instances = 6, .added = 2, .slots = 2, .healthy = {.ms = 40, .spread = .3},             \
        .rate = 150, .deadline_ms = 3000

TEST(a_rolling_restart_does_not_end_with_all_instances_cold)
{
    const struct scene before = {"before the last restart", ROLLING, .counts_from_ms = 37000,
                                 .ends_ms = 45000};
    const struct scene after = {"after the last restart", ROLLING, .counts_from_ms = 45000,
                                .ends_ms = 53000};
    struct result r = run(after);

    check_at_most(&before, run(before).share[3], 50);
    check_at_most(&after, r.p50_ms, 1.3 * run_plain(after).p50_ms);
    check_at_most(&after, r.failed, 0);
}

TEST(restarts_are_no_worse_than_with_least_request)
{
    static const size_t instances[] = {2, 3, 4, 8};
    static const struct {
        struct cold_start cold;
        double load;
    } kinds[] = {{{10, 60}, .15}, {{10, 60}, .4}, {{30, 20}, .15}, {{10, 300}, .15}};

    for (size_t i = 0; i < COUNT(instances) * COUNT(kinds) * 2; i++) {
        char name[80];
        struct scene c = {name, LEAD, .healthy = {.ms = 40, .spread = .3}, .slots = 2,
                          .deadline_ms = 3000};
        double load = kinds[i / 2 % COUNT(kinds)].load;

        c.callers = i % 2 ? 3 : 1;
        c.cold = kinds[i / 2 % COUNT(kinds)].cold;
        c.instances = instances[i / 2 / COUNT(kinds)];
        c.rate = load * (double)c.instances * 2 / .04;
        c.restart_batch = (c.instances + 3) / 4;
        c.restart_gap_ms = 15000;
        c.ends_ms = c.restart_gap_ms * (int64_t)MIN(c.instances, (size_t)4) + 30000;
        (void)snprintf(name, sizeof(name), "%zu, %.0fx for %.0f, load %.2f, %zu callers",
                       c.instances, c.cold.factor, c.cold.calls, load, c.callers);
        check_not_worse_than_controls(c);
    }
}

TEST(added_instances_have_an_even_share_within_90_seconds)
{
    /* clang-format off */
    static const struct scene rows[] = {
        {"they warm up in 300 calls", ADDED, .cold = {10, 300}},
        {"the same, 30 callers", ADDED, .callers = 30, .cold = {10, 300}},
        {"their cache is empty", ADDED, .cache = {100, 1e6, 200}},
        {"their cache expires", LEAD, .instances = 6, .added = 2, .healthy = {.ms = 2}, .rate = 120, .cache = {50, 20000, 200}},
    };
    /* clang-format on */

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct scene c = rows[i];

        c.counts_from_ms = 80000;
        c.ends_ms = 90000;
        check_at_most(&c, 100.0 / 6 - run(c).share[5], 2);
    }
}

#define MINUTE  LEAD, .ends_ms = 60000
#define UNEQUAL .trouble_is_healthy = true, .slots = 4, .deadline_ms = 3000

TEST(ordinary_days_are_no_worse_than_with_least_request)
{
    /* clang-format off */
    static const struct scene rows[] = {
        {"added at 80% load", ADDED, .ends_ms = 60000, .cold = {10, 300}},
        {"added, with warmup", ADDED, .ends_ms = 60000, .cold = {10, 300}, .warmup_ms = 30000},
        {"caches expire", MINUTE, .healthy = {.ms = 2}, .cache = {50, 20000, 200}},
        {"caches, rolling restart", MINUTE, .healthy = {.ms = 2}, .slots = 4, .cache = {100, 1e6, 100}, .restart_gap_ms = 10000},
        {"long calls, one worker", MINUTE, .callers = 1, .rate = 5.4, .slots = 1, .healthy = {.ms = 10, .jobs = .074, .job_ms = 2000}},
        {"the same, three callers", MINUTE, .rate = 30, .slots = 1, .healthy = {.ms = 10, .jobs = .013, .job_ms = 2000}},
        {"the same, and callers leave", MINUTE, .rate = 30, .slots = 1, .deadline_ms = 1000, .healthy = {.ms = 10, .jobs = .013, .job_ms = 2000}},
        {"two instances, 70% load", MINUTE, .instances = 2, .rate = 60, .slots = 1, .healthy = {.spread = .5}},
        {"thirty instances, 70% load", MINUTE, .instances = 30, .rate = 200, .slots = 1, .healthy = {.ms = 93, .spread = .5}},
        {"thirty instances, rolling restart", MINUTE, COLD, .instances = 30, .rate = 200, .restart_gap_ms = 15000, .restart_batch = 8},
        {"one of two is 20 times slower", MINUTE, UNEQUAL, .instances = 2, .sick = 1, .rate = 20, .trouble = {.ms = 400}},
        {"one is 4 times slower", MINUTE, UNEQUAL, .sick = 1, .rate = 120, .trouble = {.ms = 80}},
        {"three are 5 times slower, 70% load", MINUTE, UNEQUAL, .sick = 3, .rate = 110, .healthy = {.ms = 40}, .trouble = {.ms = 200}},
        {"half are 8 times slower, 60% load", MINUTE, UNEQUAL, .sick = 2, .rate = 130, .healthy = {.ms = 40}, .trouble = {.ms = 320}},
        {"the same, 50 callers", MINUTE, UNEQUAL, .callers = 50, .sick = 2, .rate = 130, .healthy = {.ms = 40}, .trouble = {.ms = 320}},
        {"a few long polls", MINUTE, .healthy = {.stalls = .005, .stall_ms = 30000}},
        {"long polls", MINUTE, .slots = 1, .healthy = {.stalls = .2, .stall_ms = 10000}},
        {"long polls that callers give up", MINUTE, .slots = 1, .deadline_ms = 5000, .healthy = {.stalls = .05, .stall_ms = 10000}},
        {"pools", MINUTE, .rate = 10, .holds_ms = 20000, .healthy = {.spread = 1}},
        {"calls in clumps", MINUTE, .clump = 20, .slots = 2, .deadline_ms = 3000},
        {"a burst", MINUTE, .slots = 1, .deadline_ms = 3000, .rate = 75, .burst = 2.7, .heals_ms = 5000, .healthy = {.ms = 32}},
        {"pauses for garbage collection", MINUTE, .rate = 120, .slots = 1, .healthy = {.ms = 5, .jobs = .003, .job_ms = 300}},
        {"one call in five seconds", .ends_ms = 600000, .rate = .6, .healthy = {.ms = 2}, .cache = {1, 60000, 100}},
    };
    /* clang-format on */

    for (size_t i = 0; i < COUNT(rows); i++)
        check_not_worse_than_controls(rows[i]);
}

TEST(short_calls_wait_behind_long_ones_as_rarely_as_with_least_request)
{
    struct scene c = {"long calls", .callers = 1, .rate = 5.4, .slots = 1, .ends_ms = 1200000};
    double jobs = .074;

    c.healthy = (struct conduct){.ms = 10, .jobs = jobs, .job_ms = 2000};
    check_at_most(&c, run(c).felt - 100 * jobs, (run_plain(c).felt - 100 * jobs) * 1.03);
}

TEST(slowness_gives_no_instance_more_than_twice_its_even_share)
{
    static const size_t instances[] = {4, 5, 10, 30};

    for (size_t i = 0; i < COUNT(instances) * 2; i++) {
        struct scene c = {"slow ones", LEAD, .instances = instances[i / 2], .trouble = {.ms = 400}};
        struct result r;

        c.sick = i % 2 ? c.instances - 1 : c.instances / 2;
        c.rate = 10 * (double)c.instances;
        r = run(c);
        for (size_t k = 0; k < c.instances; k++) {
            check_at_most(&c, r.share[k] * (double)c.instances / 100, 2.1); /* with chance */
            check_at_most(&c, .1, r.share[k] * (double)c.instances / 100);
        }
    }
}

TEST(warmup_raises_the_share_as_with_least_request)
{
    for (int64_t from_ms = 0; from_ms < 30000; from_ms += 10000) {
        struct scene c = {"warmup",   LEAD,       .cold = {30, 300},
                          .added = 1, .rate = 20, .warmup_ms = 30000};

        c.counts_from_ms = from_ms;
        c.ends_ms = from_ms + 10000;
        check_at_most(&c, fabs(run(c).share[3] - run_plain(c).share[3]), 2);
    }
}

TEST(an_instance_that_returns_warms_up_again)
{
    const struct scene c = {"warmup", .warmup_ms = 30000};
    struct choices w;

    choices_init(&w, 4);
    w.v->now_ms = START_MS;
    show_instances(&c, &w, 3, START_MS);
    show_instances(&c, &w, 4, START_MS);
    CHECK(!balance_is_warming(w.v, 2));
    CHECK(balance_is_warming(w.v, 3));
    choices_done(&w);
}

TEST(a_pool_that_opens_while_an_instance_is_cold_is_spread_evenly)
{
    const struct scene c = {"pool",       .cold = {30, 300}, .added = 1,     .lead_ms = 2000,
                            .callers = 1, .rate = 10,        .holds_ms = 1e9};

    check_at_most(&c, 25 - run(c).share[3], 3);
}
