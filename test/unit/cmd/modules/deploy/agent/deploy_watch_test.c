/* Which builds a watch stops, on simulated deploys. */
#include "cmd/modules/deploy/agent/deploy_watch.h"

#include "mesh/base/random.h"
#include "test/test.h"

#define WATCH_S 30u
#define SEEDS   200u
#define PERIODS 30u /* of ten seconds, before the deploy */

struct deploy {
    const char *name;
    unsigned calls, other_calls;       /* in a second */
    unsigned usual_percent;            /* of failures at all instances */
    unsigned percent, from_s, until_s; /* of failures in that time */
    bool hits_all, is_unanswered, are_pages_new, was_scanned;
    enum deploy_error error;
    unsigned stopped_by_s; /* 0: never */
};

static unsigned below(uint64_t *rng, unsigned bound)
{
    return (unsigned)(random_next(rng) % bound);
}

static struct deploy_tally draw(uint64_t *rng, enum deploy_error e, unsigned calls,
                                unsigned percent)
{
    struct deploy_tally t = {.calls = calls};

    for (unsigned i = 0; i < calls; i++)
        t.errors[e] += below(rng, 100) < percent;
    return t;
}

/* With `had_outage`, a quarter to all of the calls have failed in some part of the past. It takes
 * two other minutes to tell a partial outage from usual errors. */
static struct deploy_tally draw_baseline(const struct deploy *d, uint64_t *rng, bool had_outage)
{
    const unsigned percent = d->calls >= 10 && below(rng, 2) ? 25 + below(rng, 25) : 100;
    const unsigned usual_s = percent == 100 && !d->usual_percent ? 10 : 120;
    const unsigned length_s = had_outage ? below(rng, 10 * PERIODS - usual_s) : 0;
    const unsigned from_s = below(rng, 10 * PERIODS - length_s);
    struct deploy_tally periods[PERIODS] = {0};

    for (unsigned s = 0; s < 10 * PERIODS; s++) {
        const bool is_out = s >= from_s && s < from_s + length_s;
        const unsigned lost =
            is_out ? (unsigned)draw(rng, DEPLOY_5XX, d->calls, percent).errors[0] : 0;

        deploy_tally_add(&periods[s / 10], (struct deploy_tally){lost, {lost, 0}, 0});
        deploy_tally_add(&periods[s / 10], draw(rng, d->error, d->calls - lost, d->usual_percent));
    }
    return deploy_baseline(periods, PERIODS, WATCH_S / 10 + 1);
}

static unsigned stopped_at_s(const struct deploy *d, uint64_t rng, bool had_outage)
{
    struct deploy_watch w = {.before.own = draw_baseline(d, &rng, had_outage)};

    w.before.known = d->was_scanned ? (struct deploy_tally){.calls = 100} : w.before.own;
    for (unsigned s = 1; s <= 3 * WATCH_S; s++) {
        const unsigned percent = s > d->from_s && s <= d->until_s ? d->percent : d->usual_percent;
        struct deploy_tally own = draw(&rng, d->error, d->calls, percent);
        enum deploy_verdict verdict;

        own.unanswered = d->is_unanswered ? own.errors[DEPLOY_5XX] : 0;
        w.known.calls += d->are_pages_new ? 0 : own.calls;
        w.known.errors[DEPLOY_4XX] += d->are_pages_new ? 0 : own.errors[DEPLOY_4XX];
        deploy_watch_add(
            &w, own, draw(&rng, d->error, d->other_calls, d->hits_all ? percent : d->usual_percent),
            (int64_t)s * 1000);
        verdict = deploy_watch_judge(&w, WATCH_S * 1000);
        if (verdict != DEPLOY_UNDECIDED)
            return verdict == DEPLOY_GOOD ? 0 : s;
    }
    fail_msg("%s: no verdict", d->name);
    return 0;
}

TEST(bad_builds_are_stopped_and_good_ones_are_not_with_or_without_an_earlier_outage)
{
    static const struct deploy rows[] = {
        {"no calls", .calls = 0},
        {"usual failures", 10, 90, .usual_percent = 2},
        {"usual failures of an only instance", 10, 0, .usual_percent = 5},
        {"many usual failures", 3, 3, .usual_percent = 30},
        {"errors of a cold start", 10, 90, .percent = 100, .until_s = 2},
        {"timeouts of a cold start", 10, 90, .percent = 100, .until_s = 20, .is_unanswered = true},
        {"an outage", 10, 90, .percent = 100, .from_s = 10, .until_s = 30, .hits_all = true},
        {"an outage that does not end", 10, 90, .percent = 100, .until_s = 90, .hits_all = true,
         .stopped_by_s = 90},
        {"an outage that spares a few calls", 10, 90, .percent = 95, .until_s = 90,
         .hits_all = true, .stopped_by_s = 90},
        {"a fifth fails at an only instance", 10, 0, .percent = 20, .until_s = 30,
         .stopped_by_s = 30},
        {"all calls fail", 10, 90, .percent = 100, .until_s = 30, .stopped_by_s = 4},
        {"all of few calls fail", 1, 1, .percent = 100, .until_s = 30, .stopped_by_s = 10},
        {"an only instance fails", 10, 0, .percent = 100, .until_s = 30, .stopped_by_s = 4},
        {"a tenth fails", 10, 90, 1, .percent = 10, .until_s = 30, .stopped_by_s = 30},
        {"it fails late", 10, 90, .percent = 100, .from_s = 28, .until_s = 90, .stopped_by_s = 32},
        {"a brief error at the end", 10, 90, .percent = 100, .from_s = 28, .until_s = 30},
        {"all calls get 4xx", 10, 90, .percent = 100, .until_s = 30, .error = DEPLOY_4XX,
         .stopped_by_s = 4},
        {"half get 4xx", 10, 90, 2, .percent = 50, .until_s = 30, .error = DEPLOY_4XX,
         .stopped_by_s = 8},
        {"an only instance gives 4xx", 10, 0, 5, .percent = 100, .until_s = 30, .error = DEPLOY_4XX,
         .stopped_by_s = 4},
        {"usual 4xx", 3, 3, .usual_percent = 40, .error = DEPLOY_4XX},
        {"a scanner at an only instance", 10, 0, .percent = 70, .until_s = 90, .error = DEPLOY_4XX},
        {"4xx after a scanner", 10, 0, 70, .percent = 100, .until_s = 30, .was_scanned = true,
         .error = DEPLOY_4XX, .stopped_by_s = 4},
        {"many usual 4xx", 10, 0, .usual_percent = 95, .error = DEPLOY_4XX},
        {"only a scanner calls", 10, 0, .percent = 100, .until_s = 90, .are_pages_new = true,
         .error = DEPLOY_4XX},
        {"a scanner at all instances", 10, 90, .percent = 95, .until_s = 90, .hits_all = true,
         .error = DEPLOY_4XX},
        {"all instances reject their pages", 10, 90, .percent = 100, .until_s = 90,
         .hits_all = true, .error = DEPLOY_4XX, .stopped_by_s = 90},
        {"it hangs", 1, 9, .percent = 100, .until_s = 30, .is_unanswered = true,
         .stopped_by_s = 30},
    };

    for (const struct deploy *d = rows; d < rows + COUNT(rows); d++) {
        for (unsigned seed = 1; seed <= 2 * SEEDS; seed++) {
            const unsigned s = stopped_at_s(d, seed, seed > SEEDS);

            if (s > d->stopped_by_s || (s == 0 && d->stopped_by_s > 0))
                fail_msg("%s, seed %u: stopped at %u s", d->name, seed, s);
        }
    }
}

TEST(a_doubt_prolongs_the_watch)
{
    static const struct {
        struct deploy_tally own, others, before;
        uint64_t stuck;
        bool do_others_wait;
        enum deploy_verdict at_end, at_last;
    } rows[] = {
        {{2, {2, 0}, 0}, {7, {0, 0}, 0}, .at_last = DEPLOY_FAILS},
        {{0, {0, 0}, 0}, {90, {0, 0}, 0}, .stuck = 1, .at_last = DEPLOY_HANGS},
        {{1, {0, 0}, 0}, {270, {0, 0}, 0}, .stuck = 3, .at_last = DEPLOY_HANGS},
        {{270, {0, 0}, 0}, {270, {0, 0}, 0}, .stuck = 100, .at_last = DEPLOY_HANGS},
        {{12, {5, 0}, 0}, {18, {0, 0}, 0}, .at_last = DEPLOY_FAILS},
        {{0, {0, 0}, 0}, {90, {0, 0}, 0}, .at_end = DEPLOY_GOOD, DEPLOY_GOOD},
        {{270, {0, 0}, 0}, {270, {0, 0}, 0}, .stuck = 1, .at_end = DEPLOY_GOOD, DEPLOY_GOOD},
        {{270, {0, 0}, 0},
         {270, {0, 0}, 0},
         .stuck = 100,
         .do_others_wait = true,
         DEPLOY_GOOD,
         DEPLOY_GOOD},
        /* It serves none of its calls. */
        {{9, {9, 0}, 0}, {9, {8, 0}, 0}, .at_last = DEPLOY_FAILS},
        {{1, {1, 0}, 0}, {90, {9, 0}, 0}, .at_last = DEPLOY_FAILS},
        {{1, {1, 0}, 0}, {0, {0, 0}, 0}, .at_last = DEPLOY_FAILS},
        {{90, {9, 81}, 0}, {90, {9, 81}, 0}, .at_last = DEPLOY_FAILS},
        {{9, {9, 0}, 9}, {9, {9, 0}, 0}, .at_last = DEPLOY_HANGS},
        /* Its own past counts only without peers. */
        {{90, {0, 90}, 0}, {90, {0, 0}, 0}, {90, {0, 80}, 0}, .at_last = DEPLOY_REJECTS},
        {{90, {27, 0}, 0}, {90, {0, 0}, 0}, {900, {270, 0}, 0}, .at_last = DEPLOY_FAILS},
        {{90, {27, 0}, 0}, .before = {900, {270, 0}, 0}, .at_end = DEPLOY_GOOD, DEPLOY_GOOD},
        /* Nothing shows what is usual. */
        {{90, {0, 90}, 0}, .at_end = DEPLOY_GOOD, DEPLOY_GOOD},
        /* The kinds are counted apart, and one earlier call is no excuse. */
        {{90, {90, 0}, 0}, {90, {0, 90}, 0}, .at_last = DEPLOY_FAILS},
        {{90, {0, 90}, 0}, {90, {0, 0}, 0}, {1, {0, 1}, 0}, .at_last = DEPLOY_REJECTS},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct deploy_watch w = {.before.own = rows[i].before,
                                 .waiting = rows[i].stuck,
                                 .stuck = rows[i].stuck,
                                 .have_others_stuck = rows[i].do_others_wait};
        enum deploy_verdict at_end;

        deploy_watch_add(&w, rows[i].own, rows[i].others, WATCH_S * 1000);
        at_end = deploy_watch_judge(&w, WATCH_S * 1000);
        w.watched_ms *= 3;
        if (at_end != rows[i].at_end || deploy_watch_judge(&w, WATCH_S * 1000) != rows[i].at_last)
            fail_msg("row %zu: %d, then %d", i, at_end, deploy_watch_judge(&w, WATCH_S * 1000));
    }
}

TEST(the_watch_waits_for_a_call_while_callers_avoid_the_instance)
{
    struct deploy_watch w = {.before.had_failures = true};

    deploy_watch_add(&w, (struct deploy_tally){0}, (struct deploy_tally){.calls = 9}, 5000);
    CHECK_INT(deploy_watch_judge(&w, 5000), DEPLOY_UNDECIDED);
    w.watched_ms = 15000;
    CHECK_INT(deploy_watch_judge(&w, 5000), DEPLOY_GOOD);
    deploy_watch_add(&w, (struct deploy_tally){.calls = 1}, (struct deploy_tally){0}, 6000);
    CHECK_INT(deploy_watch_judge(&w, 5000), DEPLOY_GOOD);
}

TEST(a_scanner_at_one_of_several_instances_is_no_failure)
{
    struct deploy_watch w = {.known = {.calls = 100}};

    for (int64_t s = 1; s <= WATCH_S; s++)
        deploy_watch_add(&w, (struct deploy_tally){20, {0, 15}, 0},
                         (struct deploy_tally){.calls = 5}, s * 1000);
    CHECK_INT(deploy_watch_judge(&w, WATCH_S * 1000), DEPLOY_GOOD);
    w.known.errors[DEPLOY_4XX] = 75;
    CHECK_INT(deploy_watch_judge(&w, WATCH_S * 1000), DEPLOY_REJECTS);
}

/* Routes send this instance no calls, and each of three others ten in a second. */
TEST(a_monitor_that_gets_errors_from_every_instance_is_no_failure)
{
    for (unsigned i = 0; i < 3 * DEPLOY_ERRORS; i++) {
        const enum deploy_error e = i % DEPLOY_ERRORS;
        const bool is_by_name = i / DEPLOY_ERRORS == 1, has_more = i / DEPLOY_ERRORS == 2;
        struct deploy_tally own = {.calls = has_more ? 5 : 1}, others = {.calls = 33};
        struct deploy_watch w = {.peers = 3};

        own.errors[e] = own.calls;
        others.errors[e] = 3;
        for (int64_t s = 1; s <= WATCH_S; s++) {
            deploy_watch_add(&w, own, others, s * 1000);
            deploy_tally_add(&w.addressed, is_by_name ? (struct deploy_tally){0} : own);
        }
        CHECK_INT(deploy_watch_judge(&w, WATCH_S * 1000) == DEPLOY_GOOD, !is_by_name && !has_more);
    }
}

TEST(the_baseline_has_recurring_errors_and_none_of_an_outage)
{
    static const struct {
        const char *name;
        struct deploy_tally periods[6];
        uint64_t calls, failed;
    } rows[] = {
        {"no calls", .calls = 0},
        {"a short life", {{50, {1, 0}, 0}}, 50, 1},
        {"a job fails every half minute",
         {{900, {90, 0}, 0},
          {900, {0, 0}, 0},
          {900, {0, 0}, 0},
          {900, {90, 0}, 0},
          {900, {0, 0}, 0},
          {900, {0, 0}, 0}},
         4500,
         90},
        {"an outage has just ended",
         {{100, {40, 0}, 0}, {100, {100, 0}, 0}, {100, {100, 0}, 0}},
         DEPLOY_WATCH_CALLS_MIN,
         0},
        {"all went well just before an outage", {{100, {100, 0}, 0}, {100, {0, 0}, 0}}, 100, 0},
        {"an outage has lasted throughout", {{100, {100, 0}, 0}, {100, {100, 0}, 0}}, 0, 0},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        const struct deploy_tally t = deploy_baseline(rows[i].periods, COUNT(rows[i].periods), 4);

        if (t.calls != rows[i].calls || t.errors[DEPLOY_5XX] != rows[i].failed)
            fail_msg("%s: %u of %u", rows[i].name, (unsigned)t.errors[DEPLOY_5XX],
                     (unsigned)t.calls);
    }
}

static struct call_counts timed(uint64_t calls, uint32_t ms)
{
    struct call_counts c = {.n = {[COUNTER_CALLS] = calls, [COUNTER_SUM_MS] = calls * ms}};

    c.n[COUNTER_LATENCY + latency_bucket(ms)] = calls;
    return c;
}

TEST(checks_by_a_balancer_do_not_hide_a_slow_build)
{
    static const struct {
        uint32_t before_ms, after_ms;
        bool is_slow;
    } rows[] = {{4, 1500, true}, {4, 4, false}, {200, 200, false}};

    for (size_t i = 0; i < COUNT(rows); i++) {
        const struct call_counts checks = timed(50, 1), calls = timed(10, rows[i].after_ms);
        struct deploy_durations all = {calls, calls, timed(10, rows[i].before_ms)};
        struct deploy_watch w = {.before = {.durations = all.others, .unchecked = all.others}};

        call_counts_add(&w.before.durations, &checks);
        call_counts_add(&all.own, &checks);
        call_counts_add(&all.known, &checks);
        call_counts_add(&all.others, &checks);
        while (w.watched_ms < 120000) {
            w.watched_ms += 10000;
            deploy_latency_add(&w.latency, &all, w.watched_ms);
            deploy_latency_add(&w.unchecked,
                               &(struct deploy_durations){.own = calls, .known = calls},
                               w.watched_ms);
        }
        CHECK_INT(deploy_watch_slowness(&w, 30000).kind,
                  rows[i].is_slow ? SLOWNESS_LASTING : SLOWNESS_NONE);
    }
}

TEST(an_instance_is_passed_over_if_its_callers_use_only_the_others)
{
    static const struct {
        uint64_t own, addressed, others, peers;
        bool had_callers, is_passed_over;
    } rows[] = {
        {0, 0, 267, 1, true, true},    /* its callers have not learned of it */
        {15, 15, 300, 2, true, true},  /* nor does a balancer's check hide that */
        {0, 0, 267, 1, false, false},  /* it had the weight 0 */
        {15, 15, 140, 9, true, false}, /* only checks arrive anywhere */
        {0, 0, 5, 1, true, false},     /* a quiet hour */
        {10, 0, 1000, 1, true, false}, /* some callers use it */
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        const struct deploy_watch w = {.own.calls = rows[i].own,
                                       .addressed.calls = rows[i].addressed,
                                       .others.calls = rows[i].others,
                                       .peers = rows[i].peers,
                                       .before.had_callers = rows[i].had_callers};

        if (deploy_watch_is_passed_over(&w) != rows[i].is_passed_over)
            fail_msg("row %zu", i);
    }
}
