/* The adaptive balancer in a seeded simulation: callers with their own state, instances with a
 * queue, and a clock that costs no time. ADAPTIVE_REPORT=1 prints the figures. */
#include "proxy/upstream/adaptive.h"

#include <math.h>
#include <stdio.h>
#include <stdlib.h>

#include "mesh/base/random.h"
#include "mesh/os/log.h"
#include "test/unit/fixtures/proxy_world.h"

#define SEEDS     8u
#define SLOTS_MAX 64u
#define START_MS  1000000 /* the clock when the trouble begins; times below count from there */
#define FELT_MS   250
#define HANG_MS   1e9

struct behaviour {
    double ms;       /* of a call; 0: 20 */
    double spread;   /* sigma of a log-normal factor */
    double errors;   /* share of calls that fail at once */
    unsigned status; /* of those; 0: 500 */
    double mistakes; /* share of calls that fail after the work */
    double stalls;   /* share of calls that take `stall_ms` longer */
    double stall_ms;
};

struct scene {
    const char *name;
    size_t callers, instances;          /* 0: 3 and 4 */
    double rate;                        /* calls a second, of all callers; 0: 60 */
    int64_t lead_ms, heals_ms, ends_ms; /* healthy before 0 and after heals_ms; 0: at the end */
    double burst;                       /* factor of the rate during the trouble; 0: 1 */
    int64_t counts_from_ms;
    double felt_ms;      /* a caller notices a call that takes longer; 0: FELT_MS */
    int64_t deadline_ms; /* of callers; 0: none */
    size_t slots;        /* workers of an instance; 0: no limit */
    size_t sick;         /* the first so many behave as `trouble` */
    struct behaviour healthy, trouble;
    struct behaviour meanwhile; /* of the others during the trouble, if it has `ms` */
    bool trouble_is_healthy;    /* it is the normal state of those, also before 0 */
    bool is_plain;              /* least request, as a control */
    bool streams;               /* every response begins at once */
    bool is_last_ejected;       /* the last instance, all the time */
    void (*prepare)(struct cluster *c);
};

struct tally {
    double calls, failed, felt, overloaded, at[CHOICES_MAX];
};

struct call {
    struct adaptive_call observed;
    struct endpoint_block *block;
    int64_t ends_ms;
    enum adaptive_result result;
};

struct simulation {
    struct scene scene;
    struct choices *callers;
    struct call **open;
    size_t open_count;
    double free_at[CHOICES_MAX][SLOTS_MAX];
    uint64_t rng;
    struct tally *tally;
};

static double uniform(struct simulation *s)
{
    return ((double)(random_next(&s->rng) >> 11) + 0.5) / 9007199254740992.0;
}

static double normal(struct simulation *s)
{
    double radius = sqrt(-2 * log(uniform(s)));

    return radius * cos(2 * M_PI * uniform(s));
}

static bool is_troubled(const struct scene *c, double at)
{
    return at >= 0 && (!c->heals_ms || at < (double)c->heals_ms);
}

static double rate_at(const struct scene *c, double at)
{
    return c->burst > 0 && is_troubled(c, at) ? c->rate * c->burst : c->rate;
}

static const struct behaviour *behaviour_of(const struct scene *c, size_t i, double at)
{
    bool is_time = c->trouble_is_healthy || is_troubled(c, at);

    if (is_time && i < c->sick)
        return &c->trouble;
    return is_time && c->meanwhile.ms > 0 ? &c->meanwhile : &c->healthy;
}

/* How long the call takes, with its wait for a worker. */
static double serve(struct simulation *s, size_t i, double at, unsigned *status)
{
    const struct behaviour *b = behaviour_of(&s->scene, i, at);
    double ms = (b->ms > 0 ? b->ms : 20) * exp(b->spread * normal(s)), *slot = s->free_at[i];

    *status = 200;
    if (uniform(s) < b->errors) {
        *status = b->status ? b->status : 500;
        return 1;
    }
    if (b->mistakes > 0 && uniform(s) < b->mistakes)
        *status = 500;
    if (uniform(s) < b->stalls)
        return ms + b->stall_ms;
    if (s->scene.slots == 0)
        return ms;
    for (size_t k = 1; k < s->scene.slots; k++)
        slot = s->free_at[i][k] < *slot ? &s->free_at[i][k] : slot;
    *slot = MAX(*slot, START_MS + at) + ms;
    return *slot - START_MS - at;
}

/* The open calls are sorted, with the next to end last. */
static void keep(struct simulation *s, struct call *call)
{
    size_t at = s->open_count++;

    for (; at > 0 && s->open[at - 1]->ends_ms < call->ends_ms; at--)
        s->open[at] = s->open[at - 1];
    s->open[at] = call;
}

static void end_calls(struct simulation *s, int64_t until_ms)
{
    while (s->open_count > 0 && s->open[s->open_count - 1]->ends_ms <= until_ms) {
        struct call *call = s->open[--s->open_count];

        adaptive_end(&call->observed, call->result, call->ends_ms);
        endpoint_block_end(call->block);
        mem_free(call);
    }
}

static void begin_call(struct simulation *s, double at)
{
    const struct scene *c = &s->scene;
    struct choices *w = &s->callers[random_next(&s->rng) % c->callers];
    struct call *call = MEM_NEW(struct call);
    bool is_trial = false, is_abandoned;
    unsigned status;
    double ms;
    size_t i;

    w->v->now_ms = START_MS + (int64_t)at;
    outlier_refresh(w->v, w->c, w->v->now_ms);
    i = c->is_plain ? balance_pick(w->v, BALANCE_LEAST_REQUEST, &w->rng, NULL, NULL)
                    : adaptive_pick(w->v, w->c, &w->rng, NULL, &is_trial);
    call->block = w->v->blocks[i];
    endpoint_block_begin(call->block);
    if (!c->is_plain)
        adaptive_begin(&call->observed, w->v, call->block, is_trial, false);
    call->observed.has_head = c->streams;
    ms = serve(s, i, at, &status);
    is_abandoned = c->deadline_ms > 0 && ms > (double)c->deadline_ms;
    call->result = is_abandoned ? ADAPTIVE_ABANDONED : adaptive_result_of(status);
    call->ends_ms = w->v->now_ms + (is_abandoned ? c->deadline_ms : (int64_t)ms);
    keep(s, call);
    if (at < (double)c->counts_from_ms)
        return;
    s->tally->calls++;
    s->tally->at[i]++;
    s->tally->overloaded += adaptive_is_overloaded(&call->block->adaptive, 2000);
    s->tally->failed += is_abandoned || status != 200;
    s->tally->felt += is_abandoned || status != 200 || ms > c->felt_ms;
}

static void simulate(struct scene c, uint64_t seed, struct tally *tally)
{
    struct simulation s = {.scene = c, .rng = seed, .tally = tally};
    double at = (double)-c.lead_ms;

    s.open = mem_array((size_t)(c.rate * (double)(c.lead_ms + c.ends_ms) / 500) + 100,
                       sizeof(struct call *));
    s.callers = mem_array(c.callers, sizeof(*s.callers));
    for (size_t i = 0; i < c.callers; i++) {
        choices_init(&s.callers[i], c.instances);
        s.callers[i].rng = random_next(&s.rng);
        if (c.prepare)
            c.prepare(s.callers[i].c);
        if (c.is_last_ejected)
            s.callers[i].v->blocks[c.instances - 1]->ejected_until_ms = START_MS + c.ends_ms;
    }
    while ((at -= 1000 * log(uniform(&s)) / rate_at(&c, at)) < (double)c.ends_ms) {
        end_calls(&s, START_MS + (int64_t)at);
        begin_call(&s, at);
    }
    end_calls(&s, INT64_MAX);
    for (size_t i = 0; i < c.callers; i++) {
        for (size_t k = 0; k < c.instances; k++)
            CHECK_INT(RELAXED_GET(s.callers[i].v->blocks[k]->adaptive.late), 0);
        choices_done(&s.callers[i]);
    }
    mem_free(s.callers);
    mem_free(s.open);
}

/* In per cent. */
struct result {
    double failed, felt, overloaded, share[CHOICES_MAX]; /* over all seeds */
    double uneven; /* the most by which an instance missed an even share with one seed */
};

static struct result run(struct scene c)
{
    struct result r = {0};

    log_level = LOG_WARN;
    c.callers = c.callers ? c.callers : 3;
    c.instances = c.instances ? c.instances : 4;
    c.rate = c.rate > 0 ? c.rate : 60;
    c.felt_ms = c.felt_ms > 0 ? c.felt_ms : FELT_MS;
    c.ends_ms = c.ends_ms ? c.ends_ms : 20000;
    for (uint64_t seed = 1; seed <= SEEDS; seed++) {
        struct tally t = {0};

        simulate(c, seed, &t);
        r.failed += 100 * t.failed / t.calls / SEEDS;
        r.overloaded += 100 * t.overloaded / t.calls / SEEDS;
        r.felt += 100 * t.felt / t.calls / SEEDS;
        for (size_t i = 0; i < c.instances; i++) {
            r.share[i] += 100 * t.at[i] / t.calls / SEEDS;
            r.uneven = MAX(r.uneven, 100 * fabs(t.at[i] / t.calls * (double)c.instances - 1));
        }
    }
    if (getenv("ADAPTIVE_REPORT"))
        printf("%-46s%s failed %5.1f felt %5.1f uneven %3.0f shares %4.1f %4.1f %4.1f %4.1f\n",
               c.name, c.is_plain ? "plain" : "     ", r.failed, r.felt, r.uneven, r.share[0],
               r.share[1], r.share[2], r.share[3]);
    return r;
}

static struct result run_plain(struct scene c)
{
    c.is_plain = true;
    return run(c);
}

static void check_at_most(const struct scene *c, double value, double most)
{
    if (value > most)
        fail_msg("%s: %.1f is more than %.1f", c->name, value, most);
}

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
        {{"20 times slower", WARM, .sick = 1, .trouble = {.ms = 400}}, 2},
        {{"20 times slower from the first call on", .sick = 1, .trouble = {.ms = 400}}, 2.5},
        {{"20 times slower, uneven calls", WARM, .sick = 1, .healthy = {.spread = .5}, .trouble = {.ms = 400, .spread = .5}}, 2.5},
        {{"one of two is 20 times slower", WARM, .instances = 2, .sick = 1, .trouble = {.ms = 400}}, 2},
        {{"the same, from the first call on", .instances = 2, .sick = 1, .trouble = {.ms = 400}}, 2.5},
        {{"one of two is slow, the other takes 2 ms", WARM, .instances = 2, .sick = 1, .healthy = {.ms = 2, .spread = .5}, .trouble = {.ms = 400}}, 2},
        {{"slow from the first call on, others take 2 ms", .sick = 1, .healthy = {.ms = 2}, .trouble = {.ms = 400}}, 2.5},
        {{"slow, and the others become quicker", WARM, .sick = 1, .healthy = {.ms = 30}, .meanwhile = {.ms = 20}, .trouble = {.ms = 400}}, 2.5},
        {{"one of two hangs from the first call on", .rate = 6, .callers = 1, .ends_ms = 120000, .deadline_ms = 300, .instances = 2, .sick = 1, .healthy = {.ms = 2}, .trouble = {.ms = HANG_MS}}, 4},
        {{"loses packets", WARM, .sick = 1, .trouble = {.stalls = .44, .stall_ms = 300}}, 1.5},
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
        {"a few long polls", MINUTE, .healthy = {.stalls = .005, .stall_ms = 30000}},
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
        {"failed, calls take 2 s", WARM, HEALS, .sick = 1, .healthy = {.ms = 2000}, .trouble = {.errors = 1}},
        {"failed, calls take a minute", WARM, HEALS, .rate = 15, .sick = 1, .healthy = {.ms = 60000}, .trouble = {.errors = 1}},
        {"was slow", WARM, HEALS, .sick = 1, .trouble = {.ms = 400}},
        {"was slow, with long polls", WARM, HEALS, .sick = 1, .healthy = {.stalls = .1, .stall_ms = 10000}, .trouble = {.ms = 400}},
        {"was slow, all fail half", WARM, HEALS, .sick = 1, .healthy = {.errors = .5}, .trouble = {.ms = 400, .errors = .5}},
        {"was slow, all fail 30%, few calls", WARM, HEALS, .callers = 1, .rate = 10, .sick = 1, .healthy = {.mistakes = .3}, .trouble = {.ms = 400, .mistakes = .3}},
        {"hung", WARM, HEALS, .sick = 1, .trouble = {.ms = HANG_MS}},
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
            (struct behaviour){.ms = 150 / exp(spread * spread / 2), .spread = spread};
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
    static const struct behaviour wrong[] = {{.ms = 1},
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
