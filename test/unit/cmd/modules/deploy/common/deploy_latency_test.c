/* Which builds are stopped for being slow, on simulated days. */
#include "cmd/modules/deploy/common/deploy_latency.h"

#include <math.h>

#include "mesh/base/random.h"
#include "test/test.h"

#define SEEDS   200u
#define WATCH_S 30u

struct day {
    const char *name;
    double calls, other_calls; /* in a second */
    double usual_ms;           /* the median */
    double build;              /* times as slow; 0: as usual, here and for the next two */
    double machine;            /* also before the deploy */
    double cold, half_life_s;  /* more times as slow at its start */
    unsigned slow_percent;     /* of all pages, which take 50 times as long */
    unsigned miss_percent;     /* of its calls at its start, which take as long */
    unsigned cold_s;           /* not 0: it is `cold` until then, and at once warm */
    unsigned cold_calls;       /* likewise */
    unsigned quiet_s;          /* not 0: it gets no calls after this time */
    bool is_cold_everywhere, has_no_past, are_pages_new;
    unsigned stopped_by_s; /* 0: never */
};

static double uniform(uint64_t *rng)
{
    return (double)(random_next(rng) % 1000000) / 1e6;
}

static void draw(uint64_t *rng, double rate, double median_ms, double slow_percent,
                 struct call_counts *out)
{
    for (unsigned n = (unsigned)(rate + uniform(rng)); n > 0; n--) {
        const double noise = exp(uniform(rng) + uniform(rng) + uniform(rng) - 1.5);
        const uint32_t ms =
            (uint32_t)(median_ms * noise * (100 * uniform(rng) < slow_percent ? 50 : 1));

        out->n[COUNTER_LATENCY + latency_bucket(ms)]++;
        out->n[COUNTER_SUM_MS] += ms;
    }
}

/* How cold it still is, from 1 to 0. */
static double coldness(const struct day *d, unsigned s, uint64_t calls)
{
    if (d->half_life_s > 0)
        return exp2(-(double)s / d->half_life_s);
    return s <= d->cold_s || calls < d->cold_calls;
}

static unsigned stopped_at_s(const struct day *d, uint64_t rng)
{
    const double own_ms = d->usual_ms * fmax(d->machine, 1);
    struct deploy_latency l = {0};
    struct call_counts before = {0};
    uint64_t calls = 0;

    if (!d->has_no_past)
        draw(&rng, fmin(300 * d->calls, 500), own_ms, d->slow_percent, &before);
    for (unsigned s = 1; s <= 9 * WATCH_S; s++) {
        const double cold = coldness(d, s, calls), times = 1 + d->cold * cold;
        struct deploy_durations period = {0};
        struct deploy_slowness found;

        draw(&rng, d->quiet_s && s > d->quiet_s ? 0 : d->calls, own_ms * fmax(d->build, 1) * times,
             fmax(d->slow_percent, d->miss_percent * cold), &period.own);
        draw(&rng, d->other_calls, d->usual_ms * (d->is_cold_everywhere ? times : 1),
             d->slow_percent, &period.others);
        if (!d->are_pages_new)
            period.known = period.own;
        calls += call_counts_timed(&period.own);
        deploy_latency_add(&l, &period, (int64_t)s * 1000);
        found = deploy_latency_judge(&l, &before, (int64_t)s * 1000, WATCH_S * 1000);
        if (s >= WATCH_S && found.kind != SLOWNESS_WARMING)
            return found.kind == SLOWNESS_LASTING ? s : 0;
    }
    fail_msg("%s: no verdict", d->name);
    return 0;
}

static void check_days(const struct day *days, size_t count)
{
    unsigned wrong = 0;

    for (const struct day *d = days; d < days + count; d++) {
        for (unsigned seed = 1; seed <= SEEDS; seed++) {
            const unsigned s = stopped_at_s(d, seed);

            if (s <= d->stopped_by_s && (s > 0 || d->stopped_by_s == 0))
                continue;
            print_error("%s, seed %u: stopped at %u s\n", d->name, seed, s);
            wrong++;
        }
    }
    CHECK_INT(wrong, 0);
}

TEST(good_builds_pass_on_untidy_days)
{
    static const struct day days[] = {
        {"no calls", 0, 10, .usual_ms = 4},
        {"an even day", 10, 20, .usual_ms = 4},
        {"an only instance", 10, 0, .usual_ms = 40},
        {"some slow pages", 2, 4, 10, .slow_percent = 30},
        {"half of the pages are slow", 2, 4, 10, .slow_percent = 50},
        {"some slow pages and few calls", 0.2, 0.4, 10, .slow_percent = 30},
        {"a slower machine, with no past", 2, 20, 20, .machine = 3, .has_no_past = true},
        {"a distant machine", 10, 20, 4, .machine = 30},
        {"only a monitor calls it", 1, 20, 4, .machine = 100},
        {"a build that is twice as slow", 10, 20, 20, .build = 2},
        {"a few milliseconds more", 10, 20, 1, .build = 10},
        {"a compiler warms up", 10, 20, 4, .cold = 300, .half_life_s = 10},
        {"it warms up for minutes", 10, 20, 4, .cold = 100, .half_life_s = 45},
        {"an only instance warms up", 5, 0, 10, .cold = 50, .half_life_s = 20},
        {"it loads its data for a minute", 5, 20, 4, .cold = 300, .cold_s = 65},
        {"a cold cache", 10, 20, 4, .slow_percent = 5, .miss_percent = 100, .half_life_s = 60},
        {"the first of few calls are slow", 0.1, 1, 4, .cold = 500, .cold_calls = 4},
        {"only its start has calls", 10, 20, 4, .cold = 300, .cold_s = 8, .quiet_s = 8},
        {"a call a minute, and all are cold", 0.02, 1, 4, .cold = 500, .cold_s = 999},
        {"a database slows all instances", 10, 20, 4, .cold = 100, .cold_s = 999,
         .is_cold_everywhere = true},
        {"a batch job at an only instance", 10, 0, 4, .build = 100, .are_pages_new = true},
    };

    check_days(days, COUNT(days));
}

/* The mean of few calls can fall by chance, which prolongs the watch. */
TEST(slow_builds_are_stopped)
{
    static const struct day days[] = {
        {"1.5 s against 4 ms", 20, 20, 4, .build = 375, .stopped_by_s = 180},
        {"callers avoid it", 0.3, 20, 4, .build = 375, .stopped_by_s = 270},
        {"ten times as slow", 20, 20, 20, .build = 10, .stopped_by_s = 180},
        {"with no past", 5, 20, 4, .build = 100, .has_no_past = true, .stopped_by_s = 270},
        {"an only instance", 5, 0, 4, .build = 100, .stopped_by_s = 270},
        {"the others have few calls", 5, 0.5, 4, .build = 100, .stopped_by_s = 270},
        {"after warming up", 20, 20, 4, .build = 50, .cold = 9, .half_life_s = 5,
         .stopped_by_s = 180},
        {"half of the pages are slow", 20, 20, 1, .build = 1500, .slow_percent = 50,
         .stopped_by_s = 270},
    };

    check_days(days, COUNT(days));
}
