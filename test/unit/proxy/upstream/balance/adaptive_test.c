/* The adaptive balancer against instances that fail, hang or are slow. */
#include "test/unit/fixtures/balancer_world.h"

#define WARM .lead_ms = 4000

TEST(few_callers_feel_a_sick_instance)
{
    /* clang-format off */
    static const struct {
        struct scene scene;
        double felt_max;
    } rows[] = {
        {{"fails at once", WARM, .sick = 1, .trouble = {.errors = 1}}, 2},
        {{"fails at once, others take 150 ms", WARM, .sick = 1, .healthy = {.ms = 150}, .trouble = {.errors = 1}}, 2},
        {{"fails from the first call on", .sick = 1, .trouble = {.errors = 1}}, 2},
        {{"answers 429", WARM, .sick = 1, .trouble = {.errors = 1, .status = 429}}, 2},
        {{"fails 30%", WARM, .sick = 1, .trouble = {.errors = .3}}, 2},
        {{"fails, others fail 5%", WARM, .sick = 1, .healthy = {.errors = .05}, .trouble = {.errors = 1}}, 7.5},
        {{"one of two fails", WARM, .instances = 2, .sick = 1, .trouble = {.errors = 1}}, 2},
        {{"three of four fail", WARM, .sick = 3, .trouble = {.errors = 1}}, 8},
        {{"fails, 2000 calls a second", .lead_ms = 500, .ends_ms = 3000, .rate = 2000, .sick = 1, .trouble = {.errors = 1}}, 1},
        {{"fails, 50 callers", .lead_ms = 20000, .ends_ms = 60000, .callers = 50, .rate = 100, .sick = 1, .trouble = {.errors = 1}}, 7},
        {{"near ones fail, others take 100 ms", WARM, .sick = 2, .healthy = {.ms = 100}, .trouble = {.errors = 1}}, 3.5},
        {{"two fail, others go from 20 to 100 ms", WARM, .sick = 2, .meanwhile = {.ms = 100}, .trouble = {.errors = 1}}, 3},
        {{"20 times slower", WARM, .sick = 1, .trouble = {.ms = 400}}, 5},
        {{"20 times slower from the first call on", .sick = 1, .trouble = {.ms = 400}}, 5},
        {{"20 times slower, few calls", .lead_ms = 2000, .rate = 15, .counts_from_ms = 5000, .ends_ms = 25000, .sick = 1, .healthy = {.ms = 23}, .trouble = {.ms = 403}}, 5},
        {{"20 times slower, a busy machine", WARM, .sick = 1, .healthy = {.ms = 25, .stalls = .1, .stall_ms = 200}, .trouble = {.ms = 405}}, 7},
        {{"20 times slower, uneven calls", WARM, .sick = 1, .healthy = {.spread = .5}, .trouble = {.ms = 400, .spread = .5}}, 5},
        {{"slow from the first call on, others take 2 ms", .sick = 1, .healthy = {.ms = 2}, .trouble = {.ms = 400}}, 5},
        {{"slow, and the others become quicker", WARM, .sick = 1, .healthy = {.ms = 30}, .meanwhile = {.ms = 20}, .trouble = {.ms = 400}}, 5},
        {{"one of two hangs from the first call on", .rate = 6, .callers = 1, .ends_ms = 120000, .deadline_ms = 300, .instances = 2, .sick = 1, .healthy = {.ms = 2}, .trouble = {.ms = HANG_MS}}, 4},
        {{"loses packets", WARM, .sick = 1, .trouble = {.stalls = .44, .stall_ms = 300}}, 6},
        {{"hangs", WARM, .deadline_ms = 3000, .sick = 1, .trouble = {.ms = HANG_MS}}, 2},
        {{"two hang, and callers wait", WARM, .sick = 2, .trouble = {.ms = HANG_MS}}, 4},
        {{"hangs, and callers leave after 40 ms", WARM, .deadline_ms = 40, .sick = 1, .trouble = {.ms = HANG_MS}}, 2},
        {{"two hang", WARM, .deadline_ms = 3000, .sick = 2, .trouble = {.ms = HANG_MS}}, 4},
    };
    /* clang-format on */

    for (size_t i = 0; i < COUNT(rows); i++) {
        const struct scene *c = &rows[i].scene;

        check_at_most(c, run(*c).felt, rows[i].felt_max);
        check_at_most(c, rows[i].felt_max, run_plain(*c).felt); /* the scene is a problem */
    }
}

#define MINUTE .ends_ms = 60000

TEST(healthy_instances_stay_within_a_fifth_of_an_even_share)
{
    /* clang-format off */
    static const struct scene rows[] = {
        {"all alike", MINUTE},
        {"two instances", MINUTE, .instances = 2, .healthy = {.spread = 1}},
        {"ten instances", MINUTE, .instances = 10, .rate = 120, .healthy = {.spread = 1}},
        {"50 callers", MINUTE, .callers = 50, .healthy = {.spread = .5}},
        {"very uneven calls", MINUTE, .healthy = {.spread = 2}},
        {"a busy machine", MINUTE, .healthy = {.ms = 1, .stalls = .05, .stall_ms = 100}},
        {"one is half as quick", MINUTE, .sick = 1, .trouble = {.ms = 4}, .healthy = {.ms = 2}},
        {"a fifth are long polls", MINUTE, .healthy = {.stalls = .2, .stall_ms = 30000}},
        {"half are long polls", MINUTE, .healthy = {.stalls = .5, .stall_ms = 10000}},
        {"all are long polls", MINUTE, .healthy = {.ms = 10000, .spread = .5}},
        {"all fail 1%", .ends_ms = 10000, .rate = 1000, .healthy = {.errors = .01}},
        {"all fail 10%", MINUTE, .healthy = {.errors = .1}},
        {"all fail half", MINUTE, .healthy = {.errors = .5}},
        {"all begin to fail half", WARM, .sick = 4, .trouble = {.errors = .5}},
        {"all begin to fail", WARM, .sick = 4, .trouble = {.errors = 1}},
        {"all become slow", WARM, .sick = 4, .trouble = {.ms = 400}},
        {"all hang", WARM, .deadline_ms = 3000, .sick = 4, .trouble = {.ms = HANG_MS}},
        {"after all have failed", WARM, .heals_ms = 10000, .counts_from_ms = 10000, .ends_ms = 30000, .sick = 4, .trouble = {.errors = 1}},
        {"one answers 404 at once", MINUTE, .sick = 1, .healthy = {.ms = 50}, .trouble = {.errors = 1, .status = 404}, .rate = 15, .callers = 10},
    };
    /* clang-format on */

    for (size_t i = 0; i < COUNT(rows); i++)
        check_at_most(&rows[i], run(rows[i]).uneven, 20);
}

#define HEALS .heals_ms = 60000, .counts_from_ms = 85000, .ends_ms = 90000

TEST(a_healed_instance_has_its_share_back_within_half_a_minute)
{
    /* clang-format off */
    static const struct scene rows[] = {
        {"failed", WARM, HEALS, .sick = 1, .trouble = {.errors = 1}},
        {"failed, 50 callers", WARM, HEALS, .callers = 50, .sick = 1, .trouble = {.errors = 1}},
        {"failed, a fifth are long streams", WARM, HEALS, .streams = true, .sick = 1, .healthy = {.stalls = .2, .stall_ms = 60000}, .trouble = {.errors = 1}},
        {"failed, calls take 2 s", WARM, HEALS, .sick = 1, .healthy = {.ms = 2000}, .trouble = {.errors = 1}},
        {"failed, calls take a minute", WARM, HEALS, .rate = 15, .sick = 1, .healthy = {.ms = 60000}, .trouble = {.errors = 1}},
        {"was slow", WARM, HEALS, .sick = 1, .trouble = {.ms = 400}},
        {"was slow, with long polls", WARM, HEALS, .sick = 1, .healthy = {.stalls = .1, .stall_ms = 10000}, .trouble = {.ms = 400}},
        {"was slow, all fail half", WARM, HEALS, .sick = 1, .healthy = {.errors = .5}, .trouble = {.ms = 400, .errors = .5}},
        {"was slow, all fail 30%, few calls", WARM, HEALS, .callers = 1, .rate = 10, .sick = 1, .healthy = {.mistakes = .3}, .trouble = {.ms = 400, .mistakes = .3}},
        {"hung", WARM, HEALS, .deadline_ms = 10000, .sick = 1, .trouble = {.ms = HANG_MS}},
    };
    /* clang-format on */

    for (size_t i = 0; i < COUNT(rows); i++)
        check_at_most(&rows[i], 25 - run(rows[i]).share[0], 5);
}

TEST(avoiding_instances_does_not_overload_the_others)
{
    /* clang-format off */
    static const struct scene rows[] = {
        /* The quick ones manage 100 calls a second, and the slow ones 50. */
        {"slow ones are needed", WARM, .rate = 125, .slots = 1, .deadline_ms = 3000, .sick = 2, .trouble = {.ms = 40}},
        /* 400 and 100. */
        {"very slow ones are needed", WARM, .rate = 440, .slots = 4, .deadline_ms = 3000, .sick = 2, .trouble = {.ms = 80}},
        /* The one that works manages 50. */
        {"failing ones are needed", WARM, .rate = 120, .slots = 1, .deadline_ms = 3000, .sick = 3, .trouble = {.errors = .3}},
        {"the same, and callers are impatient", WARM, .rate = 120, .slots = 1, .deadline_ms = 300, .sick = 3, .trouble = {.errors = .3}},
        /* The others manage 150. */
        {"one fails, and the others are too few", WARM, .rate = 180, .slots = 1, .deadline_ms = 1000, .sick = 1, .trouble = {.errors = 1}},
        {"too few, for a minute", WARM, MINUTE, .rate = 180, .slots = 1, .deadline_ms = 3000, .sick = 1, .trouble = {.errors = 1}},
        {"too few, with many workers", WARM, .rate = 280, .slots = 8, .deadline_ms = 1000, .sick = 1, .healthy = {.ms = 100}, .trouble = {.errors = 1}},
        {"all are nearly full", WARM, .rate = 180, .slots = 1, .deadline_ms = 3000, .healthy = {.spread = .3}},
    };
    /* clang-format on */

    for (size_t i = 0; i < COUNT(rows); i++)
        check_at_most(&rows[i], run(rows[i]).failed, run_plain(rows[i]).failed + 0.5);
}

/* Four slow calls count as one that fails. */
static double harm(const struct result *r)
{
    return r->failed + (r->felt - r->failed) / 4;
}

static void check_not_worse_than_plain(const struct scene *c)
{
    struct result adaptive = run(*c), plain = run_plain(*c);

    check_at_most(c, adaptive.failed, plain.failed * 1.1 + 1);
    check_at_most(c, harm(&adaptive), harm(&plain) * 1.1 + 2);
}

/* Each instance serves one call at a time, in 150 ms. */
#define QUEUES .slots = 1, .lead_ms = 10000, .deadline_ms = 3000, .felt_ms = 1000

TEST(a_busy_service_is_no_worse_off_than_with_least_request)
{
    static const double loads[] = {.5, .7, .85}, mistakes[] = {0, .05, .2, .5, 1};

    for (size_t i = 0; i < COUNT(loads) * COUNT(mistakes) * 8; i++) {
        double load = loads[i / 8 % COUNT(loads)], spread = i & 4 ? .5 : 0;
        char name[80];
        struct scene c = {
            name, QUEUES, MINUTE, .sick = 1, .instances = i & 1 ? 4 : 2, .callers = i & 2 ? 3 : 1};

        c.healthy = c.trouble =
            (struct conduct){.ms = 150 / exp(spread * spread / 2), .spread = spread};
        c.trouble.mistakes = mistakes[i / 8 / COUNT(loads)];
        c.rate = load * (double)c.instances / .15;
        (void)snprintf(name, sizeof(name), "1 of %zu fails %.2f, load %.2f, %zu callers, %.1f",
                       c.instances, c.trouble.mistakes, load, c.callers, spread);
        check_not_worse_than_plain(&c);
    }
}

TEST(a_burst_does_no_more_harm_than_with_least_request)
{
    /* clang-format off */
    static const struct scene rows[] = {
        {"burst", QUEUES, .callers = 1, .rate = 15, .burst = 2.8, .heals_ms = 5000, .healthy = {.ms = 150}},
        {"burst, three callers", QUEUES, .rate = 15, .burst = 2.8, .heals_ms = 5000, .healthy = {.ms = 150}},
        {"burst, uneven calls", QUEUES, .callers = 1, .rate = 15, .burst = 2.8, .heals_ms = 5000, .healthy = {.ms = 130, .spread = .5}},
        {"burst of quick calls", QUEUES, .rate = 75, .burst = 2.7, .heals_ms = 5000, .healthy = {.ms = 32}},
    };
    /* clang-format on */

    for (size_t i = 0; i < COUNT(rows); i++)
        check_not_worse_than_plain(&rows[i]);
}

TEST(only_queues_at_most_instances_count_as_an_overload)
{
    /* clang-format off */
    static const struct scene burst = {"burst", QUEUES, .rate = 15, .burst = 2.8, .heals_ms = 5000, .counts_from_ms = 5000, .ends_ms = 8000, .healthy = {.ms = 150}};
    static const struct scene rows[] = {
        {"calls always take a second", WARM, .healthy = {.ms = 1000}},
        {"one hangs", WARM, .deadline_ms = 2000, .sick = 1, .trouble = {.ms = HANG_MS}},
        {"two hang", WARM, .deadline_ms = 2000, .sick = 2, .trouble = {.ms = HANG_MS}},
        {"most of the first few calls hang", .callers = 1, .instances = 3, .rate = .3, .ends_ms = 25000, .deadline_ms = 2000, .healthy = {.stalls = .7, .stall_ms = 5000}},
    };
    /* clang-format on */

    check_at_most(&burst, 66, run(burst).overloaded); /* each caller sees few calls */
    for (size_t i = 0; i < COUNT(rows); i++)
        check_at_most(&rows[i], run(rows[i]).overloaded, 0);
}

static void weigh_first_fivefold(struct cluster *c)
{
    c->endpoints->endpoints[0].weight = 5;
}

static void weigh_last_fivefold(struct cluster *c)
{
    c->endpoints->endpoints[3].weight = 5;
}

TEST(weights_hold_among_the_instances_that_are_well)
{
    const struct scene well = {"weights",
                               WARM,
                               .rate = 20,
                               MINUTE,
                               .healthy = {.spread = 1},
                               .prepare = weigh_first_fivefold};
    const struct scene sick = {"weights, one fails",
                               WARM,
                               .rate = 20,
                               MINUTE,
                               .sick = 1,
                               .trouble = {.errors = 1},
                               .prepare = weigh_last_fivefold};

    check_at_most(&well, fabs(run(well).share[0] - run_plain(well).share[0]), 3);
    check_at_most(&sick, fabs(run(sick).share[3] - 100.0 * 5 / 7), 6);
}

static void split_in_halves(struct cluster *c)
{
    static const uint32_t shares[] = {50, 50};

    c->endpoints->shares = shares;
    c->endpoints->share_count = COUNT(shares);
    c->endpoints->endpoints[2].share = c->endpoints->endpoints[3].share = 1;
}

static void rank_in_halves(struct cluster *c)
{
    c->endpoints->endpoints[2].priority = c->endpoints->endpoints[3].priority = 1;
}

TEST(localities_keep_their_shares_and_priorities)
{
    const struct scene far = {"a far locality",
                              WARM,
                              .sick = 2,
                              .trouble = {.ms = 100},
                              .trouble_is_healthy = true,
                              .prepare = split_in_halves};
    const struct scene sick = {"one fails in a locality", WARM, .sick = 1, .trouble = {.errors = 1},
                               .prepare = split_in_halves};
    const struct scene ranked = {"the first priority is slow", WARM, .sick = 2,
                                 .trouble = {.ms = 400}, .prepare = rank_in_halves};
    struct result r = run(far), plain = run_plain(far);

    check_at_most(&far, fabs(r.share[0] + r.share[1] - plain.share[0] - plain.share[1]), 3);
    r = run(sick);
    check_at_most(&sick, r.failed, 2);
    check_at_most(&sick, fabs(r.share[0] + r.share[1] - 50), 4);
    r = run(ranked);
    check_at_most(&ranked, r.share[2] + r.share[3], 0);
}

static void detect_outliers(struct cluster *c)
{
    c->outlier.is_on = true;
}

static void prefer_near(struct cluster *c)
{
    detect_outliers(c);
    rank_in_halves(c);
}

#define HANGS .deadline_ms = 1000, .trouble = {.ms = HANG_MS}

TEST(outlier_detection_does_not_tie_callers_to_instances_that_hang)
{
    /* clang-format off */
    static const struct scene rows[] = {
        {"the near ones hang", WARM, MINUTE, HANGS, .sick = 2, .prepare = prefer_near},
        {"they hang from the first call on", MINUTE, HANGS, .sick = 2, .prepare = prefer_near},
        {"one hangs, the other is ejected", WARM, MINUTE, HANGS, .instances = 2, .sick = 1, .is_last_ejected = true, .prepare = detect_outliers},
    };
    static const struct scene near[] = {
        {"the near ones hung", WARM, HEALS, HANGS, .sick = 2, .prepare = prefer_near},
        {"all hung", WARM, HEALS, HANGS, .sick = 4, .prepare = prefer_near},
        {"callers end all streams", WARM, .deadline_ms = 1000, .streams = true, .rate = 3, .healthy = {.ms = HANG_MS}, .ends_ms = 60000, .prepare = prefer_near},
        {"long polls are given up", WARM, .deadline_ms = 1000, .healthy = {.stalls = .1, .stall_ms = 5000}, .prepare = prefer_near},
    };
    /* clang-format on */

    for (size_t i = 0; i < COUNT(rows); i++) {
        check_at_most(&rows[i], run(rows[i]).failed, 6);
        check_at_most(&rows[i], 99, run_plain(rows[i]).failed);
    }
    for (size_t i = 0; i < COUNT(near); i++) {
        struct result r = run(near[i]);

        check_at_most(&near[i], r.share[2] + r.share[3], 2);
    }
}

/* The agent cannot see that these answers are wrong: a default page, or an error in TCP. */
TEST(instances_that_answer_without_working_attract_no_more_than_by_least_request)
{
    static const struct conduct wrong[] = {{.ms = 1},
                                           {.ms = 4, .spread = .3},
                                           {.errors = 1, .status = 302},
                                           {.errors = 1, .status = 404},
                                           {.ms = 10, .errors = .8, .status = 401}};
    /* clang-format off */
    static const struct scene rows[] = {
        {"one of four", WARM, .sick = 1, .healthy = {.ms = 150}},
        {"one of two", WARM, .instances = 2, .sick = 1, .healthy = {.ms = 60}},
        {"one of two, for five minutes", WARM, .rate = 5, .callers = 1, .ends_ms = 300000, .instances = 2, .sick = 1, .healthy = {.ms = 60}},
        {"one of two, from the first call on", .instances = 2, .sick = 1, .healthy = {.ms = 60}},
        {"two of four, from the first call on", .sick = 2, .healthy = {.ms = 60}},
        {"two of three", WARM, .instances = 3, .sick = 2, .healthy = {.ms = 60}},
        {"one of two, uneven calls", WARM, .instances = 2, .sick = 1, .healthy = {.ms = 60, .spread = 1}},
        {"one of two, long polls", WARM, .instances = 2, .sick = 1, .healthy = {.ms = 40, .stalls = .2, .stall_ms = 1000}},
        {"one of two, the other fails 10%", WARM, .instances = 2, .sick = 1, .healthy = {.ms = 60, .errors = .1}},
        {"one of two, the other slows down", WARM, .instances = 2, .sick = 1, .meanwhile = {.ms = 100}},
        {"two of four, the others slow down", WARM, .sick = 2, .meanwhile = {.ms = 100}},
    };
    /* clang-format on */

    for (size_t i = 0; i < COUNT(rows) * COUNT(wrong); i++) {
        struct scene c = rows[i / COUNT(wrong)];
        struct result adaptive, plain;
        double more = 0;

        c.trouble = wrong[i % COUNT(wrong)];
        adaptive = run(c);
        plain = run_plain(c);
        for (size_t k = 0; k < c.sick; k++)
            more += adaptive.share[k] - plain.share[k];
        check_at_most(&c, more, 4);
    }
}
