/* Which rollouts are taken back, on simulated days. */
#include "cmd/modules/rollout/common/step.h"

#include <math.h>

#include "mesh/base/random.h"
#include "test/test.h"

#define SEEDS    50u
#define PERIOD_S 5u

struct day {
    const char *name;
    double calls;    /* in a second */
    double usual_ms; /* the median */
    double failures; /* the share of both versions */
    /* Of the new version. */
    double more_failures, rejections;
    double slower;            /* more times as slow */
    double stalls;            /* the share that takes two seconds more */
    double cold, half_life_s; /* likewise, at its start */
    unsigned cold_failures;   /* of its first calls */
    bool retries;             /* callers see no failure */
    bool is_silent;
    unsigned outage_s; /* from the first minute on, all calls fail */
    double spared;     /* except for this share */
    bool spares_new;   /* and those of the new version */
    bool has_past;     /* the old version's calls before the rollout are known */
    unsigned each_s, max_p95_ms;
    double usual_rejections;   /* of both versions */
    double repeats;            /* the share that the new version's own agent sends again */
    enum counter outage_as;    /* if set, the calls of the outage count as this and do not fail */
    enum step_verdict verdict; /* a bad one must come at the first step */
};

static double uniform(uint64_t *rng)
{
    return (double)(random_next(rng) % 1000000) / 1e6;
}

static void add_call(const struct day *d, bool is_new, unsigned now_s, unsigned *new_calls,
                     uint64_t *rng, struct call_counts *ends)
{
    const double cold = d->cold > 0 ? d->cold * exp2(-(double)now_s / d->half_life_s) : 0;
    const double ms = d->usual_ms * exp2(2 * (uniform(rng) + uniform(rng) - 1)) *
                          (uniform(rng) < 0.02 ? 20 : 1) * (is_new ? 1 + d->slower + cold : 1) +
                      (is_new && d->stalls > 0 && uniform(rng) < d->stalls ? 2000 : 0);
    const bool fails_anyway = uniform(rng) < d->failures + (is_new ? d->more_failures : 0);
    const bool is_hit = !fails_anyway && now_s > 60 && now_s <= 60 + d->outage_s &&
                        !(is_new && d->spares_new) && (d->spared <= 0 || uniform(rng) >= d->spared);
    const bool fails = fails_anyway || (is_hit && !d->outage_as) ||
                       (is_new && (*new_calls)++ < d->cold_failures && now_s <= PERIOD_S);
    const bool rejects = (!fails && is_new && uniform(rng) < d->rejections) ||
                         (d->usual_rejections > 0 && uniform(rng) < d->usual_rejections);

    ends[STEP_DESTINATION].n[COUNTER_RETRIES] +=
        is_new && d->repeats > 0 && uniform(rng) < d->repeats;
    for (enum step_end e = 0; e < STEP_ENDS; e++) {
        if (is_hit && d->outage_as && (d->outage_as != COUNTER_RETRIES || e == STEP_DESTINATION))
            ends[e].n[d->outage_as]++;
        ends[e].n[COUNTER_CALLS]++;
        ends[e].n[COUNTER_FAILED] += fails && !(d->retries && e == STEP_SOURCE);
        ends[e].n[COUNTER_CLIENT_ERRORS] += rejects;
        ends[e].n[COUNTER_SUM_MS] += (uint32_t)ms;
        ends[e].n[COUNTER_LATENCY + latency_bucket((uint32_t)ms)]++;
    }
}

static enum step_verdict roll_out(const struct day *d, uint64_t seed, unsigned *percent)
{
    static const unsigned percents[] = {5, 25, 50, 100};
    const struct step_limits limits = {(d->each_s ? d->each_s : 300) * 1000ll, 0.01, d->max_p95_ms,
                                       100};
    enum step_verdict verdict = STEP_GOOD;
    uint64_t rng = seed * 0x9e3779b97f4a7c15u;
    unsigned now_s = 0, new_calls = 0;
    struct step s = {0};
    enum step_end end;

    for (unsigned n = 0; d->has_past && n < d->calls * 600; n++)
        add_call(d, false, 0, &new_calls, &rng, s.past);
    for (size_t i = 0; i < COUNT(percents) && verdict == STEP_GOOD; i++) {
        s = step_next(&s, percents[i]);
        s.is_silent = d->is_silent;
        *percent = s.percent;
        do {
            struct step_calls period = {0};

            now_s += PERIOD_S;
            for (unsigned n = (unsigned)(2 * uniform(&rng) * d->calls * PERIOD_S + 0.5); n; n--) {
                const bool is_new = uniform(&rng) * 100 < s.percent;

                add_call(d, is_new, now_s, &new_calls, &rng, is_new ? period.new : period.old);
            }
            step_add(&s, &limits, &period, s.lasted_ms + PERIOD_S * 1000ll);
            verdict = step_judge(&s, &limits, &end);
        } while (verdict == STEP_UNDECIDED);
        assert_true(s.lasted_ms <= STEP_LENGTHS_MAX * limits.each_ms);
        assert_true(verdict != STEP_GOOD ||
                    s.lasted_ms >= limits.each_ms + (i || d->spared > 0 ? 0 : d->outage_s * 900));
    }
    return verdict;
}

static void check_days(const struct day *days, size_t count)
{
    for (const struct day *d = days; d < days + count; d++) {
        for (unsigned seed = 1; seed <= SEEDS; seed++) {
            unsigned percent;
            const enum step_verdict verdict = roll_out(d, seed, &percent);

            if (verdict != d->verdict || percent != (verdict == STEP_GOOD ? 100 : 5))
                fail_msg("%s, seed %u: verdict %d at %u%%", d->name, seed, verdict, percent);
        }
    }
}

TEST(good_versions_are_promoted_on_untidy_days)
{
    static const struct day days[] = {
        {"few calls", 4, 20, .verdict = STEP_GOOD},
        {"few calls, and some fail", 4, 20, 0.005, .verdict = STEP_GOOD},
        {"one in twenty fails anyway", 10, 20, 0.05, .verdict = STEP_GOOD},
        {"a cold cache", 10, 20, 0.002, .cold = 30, .half_life_s = 60, .verdict = STEP_GOOD},
        {"a cold cache and few calls", 4, 20, 0.002, .cold = 30, .half_life_s = 90,
         .verdict = STEP_GOOD},
        {"a cold cache and a limit", 10, 20, .cold = 30, .half_life_s = 30, .max_p95_ms = 300,
         .verdict = STEP_GOOD},
        {"its first calls fail", 20, 20, .cold_failures = 6, .verdict = STEP_GOOD},
        {"a slower machine", 10, 20, .slower = 1.5, .verdict = STEP_GOOD},
        {"the database is away", 10, 20, 0.002, .outage_s = 120, .verdict = STEP_GOOD},
        {"a third fails for a while", 10, 20, 0.002, .outage_s = 60, .spared = 0.7,
         .has_past = true, .verdict = STEP_GOOD},
        {"a third fails for most of a step", 10, 20, 0.002, .outage_s = 220, .spared = 0.7,
         .has_past = true, .verdict = STEP_GOOD},
        {"a third is rejected for most of a step", 10, 20, .outage_s = 220, .spared = 0.7,
         .has_past = true, .outage_as = COUNTER_CLIENT_ERRORS, .verdict = STEP_GOOD},
        {"a third has always failed", 60, 20, 0.3, .has_past = true, .verdict = STEP_GOOD},
        {"only the old version begins to fail", 10, 20, .outage_s = 3600, .spared = 0.7,
         .spares_new = true, .has_past = true, .verdict = STEP_GOOD},
        {"it closes idle connections", 4, 20, .repeats = 0.01, .verdict = STEP_GOOD},
        {"some calls get 404 anyway", 4, 20, .usual_rejections = 0.03, .verdict = STEP_GOOD},
        {"many calls get 404 anyway", 4, 20, .usual_rejections = 0.2, .verdict = STEP_GOOD},
        {"many calls have always got 404", 4, 20, .usual_rejections = 0.2, .has_past = true,
         .verdict = STEP_GOOD},
        {"short steps", 60, 20, 0.002, .cold = 10, .half_life_s = 5, .each_s = 30,
         .verdict = STEP_GOOD},
    };

    check_days(days, COUNT(days));
}

TEST(bad_versions_are_taken_back_at_the_first_step)
{
    static const struct day days[] = {
        {"a tenth fails", 10, 20, 0.002, .more_failures = 0.1, .verdict = STEP_FAILS},
        {"with few calls", 4, 20, .more_failures = 0.1, .verdict = STEP_FAILS},
        {"retries hide it", 10, 20, .more_failures = 0.1, .retries = true, .verdict = STEP_FAILS},
        {"beside a fifth that fails anyway", 60, 20, 0.2, .more_failures = 0.1,
         .verdict = STEP_FAILS},
        {"it fails while both reject a third", 10, 20, .more_failures = 0.1, .outage_s = 3600,
         .spared = 0.7, .has_past = true, .outage_as = COUNTER_CLIENT_ERRORS,
         .verdict = STEP_FAILS},
        {"it answers 404", 10, 20, .rejections = 0.5, .verdict = STEP_REJECTS},
        {"a tenth gets 400", 10, 20, .rejections = 0.1, .verdict = STEP_REJECTS},
        {"a tenth is dropped", 10, 20, .repeats = 0.1, .verdict = STEP_DROPS},
        {"ten times as slow", 10, 20, .slower = 9, .verdict = STEP_SLOW},
        {"slow, with few calls", 4, 20, .slower = 9, .verdict = STEP_SLOW},
        {"one call in five is slow", 10, 20, .stalls = 0.2, .verdict = STEP_SLOW},
        {"above the limit", 10, 100, .slower = 2, .max_p95_ms = 300, .verdict = STEP_SLOW},
    };

    check_days(days, COUNT(days));
}

TEST(missing_numbers_never_pass)
{
    static const struct day days[] = {
        {"no calls", 0, 20, .verdict = STEP_FEW_CALLS},
        {"too few calls", 1, 20, .verdict = STEP_FEW_CALLS},
        {"a silent host", 10, 20, .is_silent = true, .verdict = STEP_SILENT},
        {"a lasting outage", 10, 20, .outage_s = 3600, .verdict = STEP_OUTAGE},
        {"a lasting outage of a third", 10, 20, 0.002, .outage_s = 3600, .spared = 0.7,
         .has_past = true, .verdict = STEP_OUTAGE},
        {"a lasting outage of an eighth", 10, 20, .outage_s = 3600, .spared = 0.875,
         .has_past = true, .verdict = STEP_OUTAGE},
        {"both begin to reject a third", 10, 20, .outage_s = 3600, .spared = 0.7, .has_past = true,
         .outage_as = COUNTER_CLIENT_ERRORS, .verdict = STEP_OUTAGE},
        {"both begin to reject all", 10, 20, .outage_s = 3600, .has_past = true,
         .outage_as = COUNTER_CLIENT_ERRORS, .verdict = STEP_OUTAGE},
        {"both begin to drop a third", 10, 20, .outage_s = 3600, .spared = 0.7, .has_past = true,
         .outage_as = COUNTER_RETRIES, .verdict = STEP_OUTAGE},
    };

    check_days(days, COUNT(days));
}

TEST(a_few_good_calls_do_not_end_a_partial_outage)
{
    static const struct {
        unsigned failed; /* of the 40 calls of each version */
        bool is_in_outage;
    } periods[] = {{0, false}, {16, true}, {0, true}, {12, true}, {0, true}, {0, true}, {0, false}};
    const struct step_limits limits = {300000, 0.01, 0, 100};
    struct step s = {.percent = 50};

    s.past[STEP_SOURCE].n[COUNTER_CALLS] = 1000;
    for (size_t i = 0; i < COUNT(periods); i++) {
        struct step_calls period = {0};

        period.old[STEP_SOURCE].n[COUNTER_CALLS] = 40;
        period.old[STEP_SOURCE].n[COUNTER_FAILED] = periods[i].failed;
        period.new[STEP_SOURCE] = period.old[STEP_SOURCE];
        step_add(&s, &limits, &period, s.lasted_ms + PERIOD_S * 1000ll);
        assert_int_equal(s.is_in_outage, periods[i].is_in_outage);
    }
    assert_int_equal(s.counted_ms, 2 * PERIOD_S * 1000);
}
