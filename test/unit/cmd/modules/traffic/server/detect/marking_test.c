/* Which instances are marked as failing, on simulated days with quiet callers. MARKING_HOURS makes
 * the healthy days longer. */
#include "cmd/modules/traffic/server/detect/marking.h"

#include "mesh/base/random.h"
#include "test/test.h"
#include "test/unit/fixtures/call_history.h"

#define ROUND_S       5
#define LEASE_MS      180000
#define INSTANCES_MAX 30u
#define HOSTS_MAX     40u
#define TRIAL_ODDS    16u

struct day;

/* Decide how a call ends. It may also send the call elsewhere. */
typedef void call_fn(struct day *d, struct calls *c);

struct day {
    const char *name;
    call_fn *call;
    unsigned instance_count, host_count; /* 0: four; twelve */
    unsigned busy;                       /* calls in a second of each host; 0: one in 3 to 20 s */
    unsigned percent;                    /* for `call` */
    bool has_canary;                     /* instance 0 is a subset of its own */
    /* the state */
    uint64_t rng;
    struct history *history;
    struct judged_instance instances[INSTANCES_MAX];
    char names[INSTANCES_MAX][16];
    int64_t now_s, next_s[HOSTS_MAX];
    unsigned permits[HOSTS_MAX]; /* for trials */
    unsigned calls, failed, marks, writes, most_marked;
};

static bool chance(struct day *d, unsigned percent)
{
    return random_next(&d->rng) % 100 < percent;
}

static void day_begin(struct day *d, uint64_t seed)
{
    d->instance_count = d->instance_count ? d->instance_count : 4;
    d->host_count = d->host_count ? d->host_count : 12;
    d->rng = seed;
    d->history = history_new(HISTORY_START_MS);
    for (unsigned i = 0; i < d->instance_count; i++) {
        (void)snprintf(d->names[i], sizeof(d->names[i]), "w%u", i);
        d->instances[i] = (struct judged_instance){.name = str_from(d->names[i]),
                                                   .registered_as = STR("web"),
                                                   .subsets = d->has_canary && i == 0,
                                                   .is_serving = true};
    }
    for (unsigned i = 0; i < d->host_count; i++)
        d->next_s[i] = (int64_t)(random_next(&d->rng) % 12);
}

static int64_t now_ms(const struct day *d)
{
    return HISTORY_START_MS + d->now_s * 1000;
}

static bool is_marked(const struct day *d, unsigned instance)
{
    return mark_is_set(&d->instances[instance].mark);
}

/* The callers learn nothing themselves. They follow the marks, and make trials as agents do. */
static void make_call(struct day *d, unsigned host)
{
    struct calls c = {.host = host, .count = 1};

    do {
        c.instance = (unsigned)(random_next(&d->rng) % d->instance_count);
    } while (!d->instances[c.instance].is_serving ||
             (is_marked(d, c.instance) && d->permits[host] == 0 &&
              random_next(&d->rng) % TRIAL_ODDS != 0));
    d->call(d, &c);
    if (is_marked(d, c.instance))
        d->permits[host] = c.end == END_SERVED;
    d->calls++;
    d->failed += c.end == END_FAILED;
    history_add_calls(d->history, c, now_ms(d));
}

static void judge(struct day *d)
{
    struct judged_service s = {STR("a"), STR("web"), d->instances, d->instance_count};
    unsigned marked = 0;
    struct tries t;

    history_begin(d->history, now_ms(d));
    history_age(d->history);
    tries_init(&t, d->history);
    marking_judge(&t, &s, LEASE_MS);
    tries_done(&t);
    for (unsigned i = 0; i < d->instance_count; i++) {
        d->writes += d->instances[i].has_changed;
        d->marks += is_marked(d, i) && d->instances[i].mark.since_ms == now_ms(d);
        d->instances[i].has_changed = false;
        marked += is_marked(d, i);
    }
    d->most_marked = MAX(d->most_marked, marked);
}

static void run(struct day *d, call_fn *call, int64_t seconds)
{
    d->call = call;
    d->calls = d->failed = 0;
    for (int64_t end_s = d->now_s + seconds; d->now_s < end_s;) {
        d->now_s++;
        for (unsigned host = 0; call && host < d->host_count; host++) {
            for (unsigned n = 0; n < d->busy; n++)
                make_call(d, host);
            if (d->busy || d->now_s < d->next_s[host])
                continue;
            d->next_s[host] = d->now_s + 3 + (int64_t)(random_next(&d->rng) % 18);
            make_call(d, host);
        }
        if (d->now_s % ROUND_S == 0)
            judge(d);
    }
}

/* ---- what becomes of calls ---- */

static void all_well(struct day *d, struct calls *c)
{
    (void)d;
    c->end = END_SERVED;
}

static void all_fail_alike(struct day *d, struct calls *c)
{
    c->end = chance(d, d->percent) ? END_FAILED : END_SERVED;
}

/* For 40 s in every eleven minutes, so that each outage follows a time without a failure. */
static void dependency_goes_down(struct day *d, struct calls *c)
{
    if (d->now_s % 661 < 40)
        all_fail_alike(d, c);
}

static void one_caller_sends_bad_requests(struct day *d, struct calls *c)
{
    if (c->host == 0)
        all_fail_alike(d, c);
}

static void half_of_the_callers_cannot_reach_one(struct day *d, struct calls *c)
{
    if (c->host < d->host_count / 2 && c->instance == 0)
        c->end = END_LOST;
}

static void a_route_leads_to_one(struct day *d, struct calls *c)
{
    if (chance(d, 20))
        *c = (struct calls){.host = c->host, .end = END_FAILED, .count = 1, .route = "reports"};
}

/* Each zone has its own callers and instances, and those of the first send bad requests. */
static void call_in_zones(struct day *d, struct calls *c, unsigned instances_in_zone)
{
    unsigned zone = c->host % (d->instance_count / instances_in_zone);

    c->instance = zone * instances_in_zone + c->instance % instances_in_zone;
    if (zone == 0)
        all_fail_alike(d, c);
}

static void zones_of_one(struct day *d, struct calls *c)
{
    call_in_zones(d, c, 1);
}

static void zones_of_two(struct day *d, struct calls *c)
{
    call_in_zones(d, c, 2);
}

static void first_fails(struct day *d, struct calls *c)
{
    if (c->instance == 0 && chance(d, d->percent ? d->percent : 100))
        c->end = END_FAILED;
}

static void first_two_fail(struct day *d, struct calls *c)
{
    (void)d;
    c->end = c->instance < 2 ? END_FAILED : END_SERVED;
}

static void first_three_fail(struct day *d, struct calls *c)
{
    (void)d;
    c->end = c->instance < 3 ? END_FAILED : END_SERVED;
}

/* Without a drain: each refuses connections for 30 s, and then answers with errors for 10 s. */
static void restart_in_turn(struct day *d, struct calls *c)
{
    int64_t at_s = d->now_s % 907 - (int64_t)c->instance * 53;

    if (at_s >= 0 && at_s < 40)
        c->end = at_s < 30 ? END_RETRIED : END_FAILED;
}

/* Long polls collect at the instance that has run longest, and clients give up on a cold one. */
static void clients_leave_one(struct day *d, struct calls *c)
{
    if (c->instance == 0 && chance(d, 80))
        c->end = END_LEFT;
}

static void pools_overflow_at_one(struct day *d, struct calls *c)
{
    if (c->instance == 0 && chance(d, 80))
        c->end = END_LIMITED;
}

static void report_falsely(struct day *d, unsigned instance, enum call_end end)
{
    history_add_calls(d->history, (struct calls){.instance = instance, .end = end, .count = 100},
                      now_ms(d));
}

static void one_agent_invents_failures(struct day *d, struct calls *c)
{
    all_fail_alike(d, c);
    if (c->host == 0)
        report_falsely(d, 0, END_LOST);
}

static void one_agent_invents_successes(struct day *d, struct calls *c)
{
    all_fail_alike(d, c);
    if (c->host == 0 && c->instance > 0)
        report_falsely(d, c->instance, END_SERVED);
}

/* Its failures are real. The others have a few too. */
static void one_caller_attacks_one(struct day *d, struct calls *c)
{
    all_fail_alike(d, c);
    if (c->host == 0)
        report_falsely(d, c->instance, c->instance == 0 ? END_FAILED : END_SERVED);
}

/* ---- healthy days ---- */

static void check_no_writes(const struct day *days, size_t count)
{
    uint64_t hours = 1;
    unsigned marks = 0;

    CHECK(!getenv("MARKING_HOURS") || str_uint(str_from(getenv("MARKING_HOURS")), 1, 1000, &hours));
    for (size_t i = 0; i < count; i++) {
        struct day d = days[i];

        day_begin(&d, i + 1);
        run(&d, d.call, (int64_t)hours * 3600);
        if (d.writes > 0)
            print_error("%s: %u marks\n", d.name, d.marks);
        marks += d.writes;
        history_free(d.history);
    }
    CHECK_INT(marks, 0);
}

TEST(instances_that_fail_alike_are_not_marked)
{
    static const struct day days[] = {
        {.name = "1%", .call = all_fail_alike, .percent = 1},
        {.name = "10%", .call = all_fail_alike, .percent = 10},
        {.name = "30%", .call = all_fail_alike, .percent = 30},
        {.name = "all", .call = all_fail_alike, .percent = 100},
        {.name = "three callers", .call = all_fail_alike, .percent = 5, .host_count = 3},
        {.name = "two instances", .call = all_fail_alike, .percent = 20, .instance_count = 2},
        {.name = "thirty", .call = all_fail_alike, .percent = 30, .instance_count = 30},
        {.name = "outages", .call = dependency_goes_down, .percent = 100},
        {.name = "half outages", .call = dependency_goes_down, .percent = 40, .host_count = 5},
    };

    check_no_writes(days, COUNT(days));
}

TEST(the_trouble_of_some_callers_marks_no_instance)
{
    static const struct day days[] = {
        {.name = "bad requests", .call = one_caller_sends_bad_requests, .percent = 100},
        {.name = "links", .call = half_of_the_callers_cannot_reach_one},
        {.name = "clients leave", .call = clients_leave_one},
        {.name = "limits", .call = pools_overflow_at_one},
    };

    check_no_writes(days, COUNT(days));
}

TEST(instances_that_get_other_calls_are_not_compared)
{
    static const struct day days[] = {
        {.name = "route", .call = a_route_leads_to_one},
        {.name = "canary", .call = first_fails, .has_canary = true},
        {.name = "zones of one", .call = zones_of_one, .percent = 60},
        {.name = "zones of two",
         .call = zones_of_two,
         .percent = 25,
         .instance_count = 8,
         .host_count = 8,
         .busy = 1},
    };

    check_no_writes(days, COUNT(days));
}

TEST(restarts_are_not_marked)
{
    static const struct day days[] = {
        {.name = "quiet", .call = restart_in_turn},
        {.name = "busy", .call = restart_in_turn, .host_count = 3, .busy = 3},
    };

    check_no_writes(days, COUNT(days));
}

TEST(one_host_cannot_get_an_instance_marked)
{
    static const struct day days[] = {
        {.name = "the only caller", .call = first_fails, .host_count = 1, .busy = 2},
        {.name = "invented failures", .call = one_agent_invents_failures, .percent = 5},
        {.name = "invented successes", .call = one_agent_invents_successes, .percent = 30},
        {.name = "real failures", .call = one_caller_attacks_one, .percent = 3},
    };

    check_no_writes(days, COUNT(days));
}

/* ---- faults ---- */

TEST(quiet_callers_avoid_a_broken_instance_after_half_a_minute)
{
    unsigned calls = 0, failed = 0;

    for (uint64_t seed = 1; seed <= 20; seed++) {
        struct day d = {0};

        day_begin(&d, seed);
        run(&d, all_well, 60 + (int64_t)seed);
        run(&d, first_fails, 30);
        run(&d, first_fails, 300);
        CHECK(is_marked(&d, 0));
        CHECK_INT(d.marks, 1);
        calls += d.calls;
        failed += d.failed;
        history_free(d.history);
    }
    CHECK(failed * 100 <= calls * 3);
}

TEST(a_mark_stays_while_the_instance_fails_and_ends_when_it_recovers)
{
    static const struct day days[] = {
        {.percent = 100},
        {.percent = 50},
        {.percent = 100, .instance_count = 2},
        {.percent = 100, .instance_count = 30, .host_count = 40},
        {.percent = 40, .host_count = 2, .busy = 5},
    };

    for (size_t i = 0; i < COUNT(days); i++) {
        struct day d = days[i];

        day_begin(&d, i + 1);
        run(&d, first_fails, 3600);
        CHECK(d.marks >= 1 && d.marks <= 3);
        CHECK(d.writes <= 3600 * 1000 / (LEASE_MS / 2) + 2 * d.marks);
        run(&d, all_well, 900);
        CHECK_INT(d.most_marked, 1);
        CHECK(!is_marked(&d, 0));
        history_free(d.history);
    }
}

/* Begin a day on which instance 0 has a mark. */
static void begin_marked(struct day *d)
{
    *d = (struct day){.host_count = 3, .busy = 2};
    day_begin(d, 1);
    run(d, first_fails, 30);
    CHECK(is_marked(d, 0));
}

TEST(good_trials_end_a_mark_before_it_lapses)
{
    struct day d;

    begin_marked(&d);
    run(&d, all_well, 45);
    CHECK(!is_marked(&d, 0));
    history_free(d.history);
}

TEST(one_good_trial_lets_the_mark_of_a_repaired_instance_lapse)
{
    struct day d;

    begin_marked(&d);
    run(&d, NULL, HISTORY_STEP_MS / 1000);
    history_add_calls(d.history, (struct calls){.end = END_SERVED, .count = 1}, now_ms(&d));
    run(&d, NULL, LEASE_MS / 1000 + 2 * ROUND_S);
    CHECK(!is_marked(&d, 0));
    history_free(d.history);
}

TEST(a_mark_lapses_without_calls)
{
    struct day d;

    begin_marked(&d);
    run(&d, NULL, (TRIES_MS + LEASE_MS) / 1000);
    CHECK(!is_marked(&d, 0));
    CHECK_INT(d.marks, 1);
    history_free(d.history);
}

TEST(a_mark_ends_when_the_peers_fail_too)
{
    struct day d;

    begin_marked(&d);
    d.percent = 100;
    run(&d, all_fail_alike, 45);
    CHECK(!is_marked(&d, 0));
    CHECK_INT(d.marks, 1);
    history_free(d.history);
}

TEST(a_mark_ends_when_peers_that_had_errors_before_fail_too)
{
    struct day d = {.host_count = 3, .busy = 2, .percent = 15};

    day_begin(&d, 1);
    run(&d, all_fail_alike, 400);
    d.percent = 100;
    run(&d, first_fails, 60);
    CHECK(is_marked(&d, 0));
    run(&d, all_fail_alike, 45);
    CHECK(!is_marked(&d, 0));
    history_free(d.history);
}

TEST(a_replaced_instance_begins_without_the_failures_of_the_last)
{
    struct day d;

    begin_marked(&d);
    d.instances[0].is_serving = false;
    run(&d, all_well, ROUND_S);
    CHECK(!is_marked(&d, 0));
    d.instances[0].is_serving = true;
    run(&d, NULL, 60);
    CHECK_INT(d.marks, 1);
    /* Another machine of the same name has no row. */
    d.instances[0].mark = (struct mark){0};
    d.instances[0].joined_ms = now_ms(&d);
    run(&d, NULL, 60);
    CHECK_INT(d.marks, 1);
    history_free(d.history);
}

TEST(at_most_half_of_the_instances_are_marked)
{
    struct day d;

    begin_marked(&d);
    run(&d, first_two_fail, 120);
    CHECK(is_marked(&d, 0) && is_marked(&d, 1));
    d.instances[3].is_serving = false;
    run(&d, first_two_fail, ROUND_S);
    CHECK_INT(is_marked(&d, 0) + is_marked(&d, 1), 1);
    d.instances[3].is_serving = true;
    run(&d, first_three_fail, 600);
    CHECK_INT(d.most_marked, 2);
    history_free(d.history);
}

TEST(two_instances_that_break_together_are_both_marked)
{
    struct day d = {0};

    day_begin(&d, 1);
    run(&d, first_two_fail, 120);
    CHECK(is_marked(&d, 0) && is_marked(&d, 1));
    history_free(d.history);
}

static void first_fails_among_errors(struct day *d, struct calls *c)
{
    c->end = c->instance == 0 || chance(d, 3) ? END_FAILED : END_SERVED;
}

TEST(a_broken_instance_is_marked_although_all_have_some_errors)
{
    struct day d = {.percent = 3};

    day_begin(&d, 1);
    run(&d, all_fail_alike, 600);
    run(&d, first_fails_among_errors, 120);
    CHECK(is_marked(&d, 0));
    run(&d, all_fail_alike, 900);
    CHECK(!is_marked(&d, 0));
    CHECK_INT(d.marks, 1);
    history_free(d.history);
}

static void first_fails_and_others_err(struct day *d, struct calls *c)
{
    c->end = c->instance == 0 || chance(d, d->percent) ? END_FAILED : END_SERVED;
}

TEST(occasional_errors_of_the_peers_leave_a_broken_instance_avoided)
{
    for (unsigned percent = 1; percent <= 5; percent += 2) {
        unsigned calls = 0, failed = 0;

        for (uint64_t seed = 1; seed <= 10; seed++) {
            struct day d = {.percent = percent};

            day_begin(&d, seed);
            run(&d, all_fail_alike, 600);
            run(&d, first_fails_and_others_err, 180);
            run(&d, first_fails_and_others_err, 900);
            calls += d.calls;
            failed += d.failed;
            history_free(d.history);
        }
        CHECK(failed * 100 <= calls * (percent + 3));
    }
}

TEST(a_full_history_sets_no_mark)
{
    const struct call_name without_details = {.edge.to = {PARTY_SERVICE, STR("a"), STR("web")},
                                              .status = STR("500")};
    const struct call_counts c = {.n = {[COUNTER_CALLS] = 1, [COUNTER_FAILED] = 1}};
    struct day d = {.host_count = 3, .busy = 2};

    day_begin(&d, 1);
    history_add(d.history, history_key(d.history, &without_details), &c, now_ms(&d), now_ms(&d));
    run(&d, first_fails, 60);
    CHECK_INT(d.marks, 0);
    history_free(d.history);
}
