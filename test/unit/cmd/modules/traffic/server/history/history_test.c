/* The history of the traffic and what stands out in it, with a clock of the test's own. */
#include "test/test.h"

#include "cmd/modules/traffic/server/history/counts.h"
#include "cmd/modules/traffic/server/incidents/judgement.h"
#include "mesh/base/random.h"
#include "mesh/format/json.h"
#include "mesh/schema/expected_traffic.h"

#define START_MS 1700000000000ll
#define ROUND_MS 5000
#define HOUR_MS  3600000ll

/* The calls of one round that are alike. */
struct flow {
    const char *host, *instance;
    unsigned calls, status, ms;
    const char *cause;
    bool is_destination;
    unsigned retried, stuck, waited_s;
    const char *caller, *route; /* NULL: shop; none */
    const char *outcome;
};

static struct history *history;
static struct incidents *incidents;
static struct arena arena;
static struct roster roster;
static struct instance_changes changes;

static void begin(void)
{
    history = history_new(START_MS);
    incidents = incidents_new();
    arena_init(&arena);
    roster_init(&roster);
    instance_changes_init(&changes);
}

static void end(void)
{
    history_free(history);
    incidents_free(incidents);
    arena_done(&arena);
    roster_done(&roster);
    instance_changes_done(&changes);
}

static void add(const struct flow *f, int64_t at_ms)
{
    char status[STR_UINT_MAX];
    const struct call_name name = {
        .edge = {{PARTY_SERVICE, STR("a"), str_from(f->caller ? f->caller : "shop")},
                 {PARTY_SERVICE, STR("a"), STR("web")},
                 STR_NONE},
        .host = str_from(f->host),
        .instance = str_from(f->instance),
        .route = str_from(f->route),
        .status = str_of_uint(f->status, status),
        .cause = str_from(f->cause),
        .outcome = str_from(f->outcome),
        .is_destination = f->is_destination};
    struct history_key *k = history_key(history, &name);
    struct call_counts c = {
        .n = {[COUNTER_CALLS] = f->calls,
              [COUNTER_FAILED] = f->status >= 500 || f->status == 0 ? f->calls : 0,
              [COUNTER_CLIENT_ERRORS] = f->status / 100 == 4 ? f->calls : 0,
              [COUNTER_RETRIED] = f->retried,
              [COUNTER_WAITING] = f->stuck,
              [COUNTER_STUCK] = f->stuck}};

    c.n[COUNTER_LATENCY + latency_bucket(f->ms)] = f->calls;
    k->waiting = k->stuck[call_stuck_age(f->waited_s * 1000ll)] = f->stuck;
    history_add(history, k, &c, at_ms - ROUND_MS, at_ms);
}

/* The list ends with a flow without a host. */
static void run(const struct flow *flows, unsigned seconds)
{
    for (unsigned i = 0; i < seconds * 1000 / ROUND_MS; i++) {
        history_begin(history, history->now_ms + ROUND_MS);
        for (const struct flow *f = flows; f->host; f++)
            add(f, history->now_ms);
        history_age(history);
        judgement_run(&(struct judgement){history, &roster, &changes, incidents, NULL, NULL, NULL},
                      history->now_ms);
    }
}

static const struct node *parse(struct buf *text)
{
    struct node *root = NULL;
    struct err err;

    CHECK_INT(json_read(arena_str(&arena, buf_str(text)), &arena, &root, &err), 0);
    buf_done(text);
    return root;
}

/* "KIND INSTANCE," for each. */
static struct str found(enum incident_states states)
{
    struct buf text;
    struct json_writer w = json_writer(&text);
    struct str all = STR("");

    buf_init(&text, SIZE_MAX);
    json_array(&w, NULL);
    incidents_write(incidents, 0, INT64_MAX, states, &w);
    json_end(&w);
    for (const struct node *n = parse(&text)->first; n; n = n->next)
        all = arena_printf(&arena, "%.*s%.*s %.*s,", STR_ARG(all), STR_ARG(node_text(n, "kind")),
                           STR_ARG(node_text(n, "instance")));
    return all;
}

static const struct node *count(struct counts_query q)
{
    struct buf text;
    struct json_writer w = json_writer(&text);

    q.limit = COUNTS_ROWS;
    buf_init(&text, SIZE_MAX);
    json_object(&w, NULL);
    (void)counts_write(&q, history, &w);
    json_end(&w);
    return parse(&text);
}

static uint64_t number(struct str text)
{
    uint64_t value = 0;

    CHECK(str_uint(text, 0, UINT64_MAX, &value));
    return value;
}

/* Of the whole history; the series must add up to the same. */
static uint64_t calls_of_the_week(void)
{
    const struct node *answer = count(
        (struct counts_query){.range = {.last_ms = HISTORY_MS, .to_ms = INT64_MAX}, .step_ms = 1});
    const struct node *row = node_get(answer, STR("rows"))->first,
                      *series = node_get(row, STR("series"));
    uint64_t sum = 0;

    CHECK(series->count <= COUNTS_POINTS_MAX);
    for (const struct node *point = series->first; point; point = point->next)
        sum += number(point->first->text);
    CHECK_INT(number(node_text(row, "calls")), sum);
    return sum;
}

#define FLOW(h, i, n, code, time, ...)                                                             \
    {.host = h, .instance = i, .calls = n, .status = code, .ms = time, __VA_ARGS__}
#define ARRIVED       .is_destination = true
#define LEFT_IN_0_4_0 "the client left before the answer was complete"

static const struct flow healthy[] = {
    FLOW("s", "w1", 50, 200, 2, ), FLOW("s", "w2", 50, 200, 2, ), {0}};

TEST(each_pattern_has_its_finding_and_no_other)
{
    /* clang-format off */
    static const struct {
        const char *found;
        struct flow flows[5];
    } rows[] = {
        {"",                  {FLOW("s", "w1", 200, 200, 2, ), FLOW("s", "w1", 2, 500, 2, ), FLOW("s", "w1", 50, 404, 2, )}},
        {"failing ,",         {FLOW("s", "w1", 9, 500, 2, ), FLOW("s", "w2", 9, 500, 2, )}},
        {"failing ,",         {FLOW("s", "w1", 900, 200, 2, ), FLOW("s", "w1", 1, 500, 2, .caller = "cron")}},
        {"failing ,",         {FLOW("s", "w1", 900, 200, 2, ), FLOW("s", "w1", 1, 500, 2, .route = "pay")}},
        {"failing ,",         {FLOW("s", "w1", 900, 200, 2, ), FLOW("s", "", 1, 503, 0, )}},
        {"rejected ,",        {FLOW("s", "w1", 9, 404, 2, )}},
        {"rejected w2,",      {FLOW("s", "w1", 18, 200, 2, ), FLOW("s", "w2", 9, 404, 2, )}},
        {"",                  {FLOW("s", "w1", 9, 200, 2, ), FLOW("s", "w1", 40, 404, 2, ), FLOW("s", "w2", 9, 404, 2, )}},
        {"retries ,",         {FLOW("s", "w1", 9, 200, 2, ), FLOW("s", "w1", 0, 503, 0, .retried = 20)}},
        {"instance w2,",      {FLOW("s", "w1", 90, 200, 2, ), FLOW("s", "w2", 0, 503, 0, .retried = 2)}},
        {"slow-instance w2,", {FLOW("s", "w1", 90, 200, 2, ), FLOW("s", "w2", 9, 200, 900, )}},
        {"waiting ,",         {FLOW("s", "w1", 0, 0, 0, .stuck = 5, .waited_s = 45)}},
        /* long polling */
        {"",                  {FLOW("s", "w1", 0, 0, 0, .stuck = 50), FLOW("s", "w1", 1, 200, 30000, )}},
        {"",                  {FLOW("s", "w1", 0, 0, 0, .stuck = 50, .waited_s = 45), FLOW("s", "w1", 1, 200, 30000, )}},
        {"waiting ,",         {FLOW("s", "w1", 0, 0, 0, .stuck = 50, .waited_s = 90), FLOW("s", "w1", 1, 200, 30000, )}},
        /* the caller's agent was replaced */
        {"waiting ,",         {FLOW("s", "w1", 1, 200, 2, ), FLOW("s", "w1", 0, 0, 0, ARRIVED, .stuck = 30, .waited_s = 90)}},
        /* an instance that is far away */
        {"",                  {FLOW("s", "w1", 9, 200, 2, ), FLOW("s", "w2", 9, 200, 240, ), FLOW("s", "w2", 9, 200, 2, ARRIVED)}},
        {"",                  {FLOW("s", "w1", 2, 200, 260, ), FLOW("s", "w1", 9, 200, 790, ), FLOW("s", "w1", 11, 200, 2, ARRIVED)}},
        {"",                  {FLOW("s", "w1", 9, 200, 80, ), FLOW("s", "w1", 2, 200, 250, ), FLOW("s", "w1", 11, 200, 2, ARRIVED)}},
        /* loss */
        {"path w1,",          {FLOW("s", "w1", 9, 200, 2, ), FLOW("s", "w1", 2, 200, 210, ), FLOW("s", "w1", 11, 200, 2, ARRIVED)}},
        /* a firewall */
        {"path w1,",          {FLOW("t", "w1", 50, 200, 2, ), FLOW("s", "w1", 0, 0, 0, "timeout", .retried = 2), FLOW("s", "w2", 50, 200, 2, )}},
    };
    /* clang-format on */

    for (size_t i = 0; i < COUNT(rows); i++) {
        begin();
        run(rows[i].flows, 100);
        if (!str_eq(found(INCIDENTS_ALL), str_from(rows[i].found)) ||
            !str_eq(found(INCIDENTS_ACTIVE), str_from(rows[i].found)))
            fail_msg("row %zu: %s", i, found(INCIDENTS_ALL).p);
        end();
    }
}

TEST(what_is_expected_does_not_stand_out_and_the_rest_does)
{
    const struct {
        const char *word; /* NULL: none excuses it */
        struct flow flows[3];
    } rows[] = {
        {"cancelled", {FLOW("s", "w1", 9, 0, 100, "in other words", .outcome = "CLIENT_GONE")}},
        {"cancelled", {FLOW("s", "w1", 9, 0, 100, LEFT_IN_0_4_0)}},
        {NULL, {FLOW("s", "w1", 9, 0, 100, LEFT_IN_0_4_0, .outcome = "OF_A_LATER_RELEASE")}},
        {"rejected", {FLOW("s", "w1", 9, 404, 2, )}},
        {"waiting", {FLOW("s", "w1", 0, 0, 0, .stuck = 9, .waited_s = 45)}},
        {"slow", {FLOW("s", "w1", 90, 200, 2, ), FLOW("s", "w2", 9, 200, 900, )}},
        {NULL, {FLOW("s", "w1", 9, 500, 2, )}},
    };
    struct str unknown;
    unsigned bits;

    for (size_t i = 0; i < COUNT(rows) * EXPECTED_KINDS; i++) {
        struct str word = str_from(expected_words[i % EXPECTED_KINDS]);

        bits = expected_parse(word, &unknown);
        begin();
        map_put(&roster.expected, STR("a/web"), &bits);
        run(rows[i / EXPECTED_KINDS].flows, 40);
        CHECK_INT(found(INCIDENTS_ALL).n == 0,
                  str_eq(word, str_from(rows[i / EXPECTED_KINDS].word)));
        end();
    }
}

TEST(a_finding_names_the_cause_that_explains_most)
{
    /* clang-format off */
    static const struct {
        const char *words;
        struct flow flows[4];
    } rows[] = {
        {"failed: the application answered with status 503 (counted", {FLOW("s", "w1", 9, 503, 2, )}},
        {"failed: the application answered with status 503 (the retry", {FLOW("s", "w1", 9, 503, 2, "in other words", .outcome = "ANSWERED")}},
        /* from an agent of release 0.4.0 */
        {"failed: the application answered with status 503 (the retry", {FLOW("s", "w1", 9, 503, 2, "the endpoint answered (the retry budget or maxRetries allowed no retry)")}},
        {"failed: often",  {FLOW("s", "w1", 2, 503, 2, "seldom"), FLOW("s", "w1", 9, 503, 2, "often")}},
        {"failed: there",  {FLOW("s", "w1", 10, 503, 2, ), FLOW("s", "w1", 5, 503, 2, "there", ARRIVED)}},
        {"failed: the ap", {FLOW("s", "w1", 10, 503, 2, ), FLOW("s", "w1", 4, 503, 2, "there", ARRIVED)}},
        {"failed: here",   {FLOW("s", "w1", 10, 503, 2, "here"), FLOW("s", "w1", 10, 503, 2, "there", ARRIVED)}},
    };
    /* clang-format on */

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct buf text;
        struct json_writer w = json_writer(&text);
        size_t at;

        begin();
        run(rows[i].flows, 20);
        buf_init(&text, SIZE_MAX);
        incidents_write(incidents, 0, INT64_MAX, INCIDENTS_ACTIVE, &w);
        if (!str_find(buf_str(&text), str_from(rows[i].words), &at))
            fail_msg("row %zu: %.*s", i, STR_ARG(buf_str(&text)));
        buf_done(&text);
        end();
    }
}

TEST(the_outcome_is_known_after_a_restart_also_if_release_0_4_0_has_stored_only_its_sentence)
{
    static const struct flow flows[][2] = {
        {FLOW("s", "w1", 9, 0, 100, "in other words", .outcome = "CLIENT_GONE")},
        {FLOW("s", "w1", 9, 0, 100, LEFT_IN_0_4_0)}};

    for (size_t i = 0; i < COUNT(flows); i++) {
        struct buf text;

        begin();
        run(flows[i], 5);
        buf_init(&text, SIZE_MAX);
        history_encode(history, &text);
        history_free(history);
        history = history_decode(buf_str(&text), START_MS + ROUND_MS);
        CHECK_STR(history_key_at(history, 1)->name.outcome, "CLIENT_GONE");
        buf_done(&text);
        end();
    }
}

TEST(an_incident_ends_soon_after_its_last_failure_and_is_remembered)
{
    static const struct flow outage[] = {
        FLOW("s", "w1", 50, 500, 2, ), FLOW("s", "w2", 50, 500, 2, ), {0}};
    struct buf text;
    struct json_writer w = json_writer(&text);

    begin();
    run(healthy, 60);
    run(outage, 60);
    CHECK_STR(found(INCIDENTS_ACTIVE), "failing ,");
    run(healthy, 10);
    CHECK_STR(found(INCIDENTS_ACTIVE), "");
    run(healthy, 400);
    run(outage, 10);
    CHECK_STR(found(INCIDENTS_ALL), "failing ,failing ,");
    buf_init(&text, SIZE_MAX);
    json_object(&w, NULL);
    incidents_encode(incidents, &w);
    json_end(&w);
    incidents_free(incidents);
    incidents = incidents_new();
    incidents_decode(incidents, node_get(parse(&text), STR("incidents")), history->now_ms);
    CHECK_STR(found(INCIDENTS_ENDED), "failing ,failing ,");
    incidents_begin(incidents, history->now_ms + HISTORY_MS - HOUR_MS);
    CHECK_STR(found(INCIDENTS_ENDED), "failing ,failing ,");
    incidents_begin(incidents, history->now_ms + HISTORY_MS + ROUND_MS);
    CHECK_STR(found(INCIDENTS_ALL), "");
    end();
}

TEST(a_figure_covers_the_time_until_the_last_call)
{
    static const struct flow outage[] = {FLOW("s", "w1", 50, 500, 2, ), {0}}, none[] = {{0}};
    struct buf text;
    struct json_writer w = json_writer(&text);
    size_t at;

    begin();
    run(outage, 10);
    run(none, 30);
    buf_init(&text, SIZE_MAX);
    incidents_write(incidents, 0, INT64_MAX, INCIDENTS_ACTIVE, &w);
    CHECK(str_find(buf_str(&text), STR("from 22:13:20 to 22:13:30 UTC"), &at));
    buf_done(&text);
    end();
}

TEST(one_stall_is_neither_a_slow_instance_nor_a_lossy_path)
{
    static const struct flow stall[] = {
        FLOW("s", "w1", 9, 200, 2, ),         FLOW("s", "w1", 9, 200, 900, ),
        FLOW("s", "w1", 18, 200, 2, ARRIVED), FLOW("s", "w2", 9, 200, 900, ),
        FLOW("s", "w3", 9, 200, 2, ),         {0}};

    begin();
    run(stall, 5);
    CHECK_STR(found(INCIDENTS_ALL), "");
    run(stall, 20);
    CHECK_STR(found(INCIDENTS_ALL), "path w1,slow-instance w2,");
    end();
}

TEST(a_path_that_has_become_long_stands_out)
{
    static const struct flow delayed[] = {
        FLOW("s", "w1", 50, 200, 400, ), FLOW("s", "w1", 50, 200, 2, ARRIVED), {0}};

    begin();
    run(healthy, 120);
    run(delayed, 120);
    CHECK_STR(found(INCIDENTS_ACTIVE), "path w1,");
    end();
}

TEST(a_blocked_path_stands_out_while_the_balancer_avoids_it)
{
    static const struct flow
        open[] = {FLOW("s", "w1", 50, 200, 2, ), FLOW("t", "w1", 50, 200, 2, ), {0}},
        avoided[] = {FLOW("s", "w2", 50, 200, 2, ), FLOW("t", "w1", 50, 200, 2, ), {0}},
        tried[] = {FLOW("s", "w1", 1, 0, 0, "timeout"), FLOW("t", "w1", 50, 200, 2, ), {0}};

    begin();
    run(open, 120);
    run(tried, 15);
    for (unsigned i = 0; i < 6; i++) {
        CHECK_STR(found(INCIDENTS_ACTIVE), "path w1,");
        run(avoided, 60);
        CHECK_STR(found(INCIDENTS_ACTIVE), "path w1,");
        run(tried, 5);
    }
    run(open, 130);
    CHECK_STR(found(INCIDENTS_ACTIVE), "");
    end();
}

TEST(a_service_is_slow_only_against_its_own_past)
{
    static const struct flow slow[] = {FLOW("s", "w1", 50, 200, 900, ), {0}};

    begin();
    run(slow, 200);
    CHECK_STR(found(INCIDENTS_ALL), "");
    run(healthy, 600);
    run(slow, 90);
    CHECK_STR(found(INCIDENTS_ACTIVE), "slow ,");
    end();
}

static void keep(void *arg, const struct traffic_finding *f)
{
    (void)arg;
    (void)incidents_add(incidents, f, 0);
}

TEST(a_clock_is_named_unless_all_hosts_agree)
{
    static const struct {
        const char *clocks, *words;
    } rows[] = {{"{\"a\":600000,\"b\":5000}", "the clock of a is 600 s ahead of the server's"},
                {"{\"a\":60000,\"b\":61000}", "the clock of the server is 60 s behind"}};

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct buf text;
        struct json_writer w = json_writer(&text);
        size_t at;

        begin();
        buf_init(&text, SIZE_MAX);
        buf_adds(&text, rows[i].clocks);
        findings_judge_clocks(parse(&text), 2, START_MS, keep, NULL);
        CHECK_STR(found(INCIDENTS_ACTIVE), "clock ,");
        incidents_write(incidents, 0, INT64_MAX, INCIDENTS_ALL, &w);
        CHECK(str_find(buf_str(&text), str_from(rows[i].words), &at));
        buf_done(&text);
        end();
    }
}

/* Some calls are reported late. Returns how many there were. */
static uint64_t run_randomly(uint64_t seed, int64_t length_ms)
{
    uint64_t sum = 0;

    for (int64_t end_ms = history->now_ms + length_ms; history->now_ms < end_ms;) {
        struct flow f = healthy[random_next(&seed) % 2];

        history_begin(history, history->now_ms + (int64_t)(random_next(&seed) % 90000));
        f.calls = 1 + (unsigned)(random_next(&seed) % 1000);
        add(&f, history->now_ms - (int64_t)(random_next(&seed) % 4 ? 0 : seed % 1800000));
        history_age(history);
        sum += f.calls;
    }
    return sum;
}

TEST(eight_days_keep_every_call_through_longer_steps_and_a_restart)
{
    uint64_t sum;
    struct buf text;

    begin();
    sum = run_randomly(1, HISTORY_MS - HOUR_MS);
    CHECK_INT(calls_of_the_week(), sum);
    CHECK(history->step_count <= 60 + 120 + 144 + 7 * 24);
    buf_init(&text, SIZE_MAX);
    history_encode(history, &text);
    CHECK(!history_decode(str_sub(buf_str(&text), 0, text.n - 1), START_MS));
    {
        int64_t now_ms = history->now_ms;

        history_free(history);
        history = history_decode(buf_str(&text), now_ms);
    }
    buf_done(&text);
    CHECK(history);
    CHECK_INT(calls_of_the_week(), sum);
    history_begin(history, history->now_ms + HISTORY_MS + HOUR_MS);
    history_age(history);
    CHECK_INT(history->step_count, 0);
    CHECK_INT(history->keys.by_text.count, 0);
    end();
}

TEST(without_room_steps_get_longer_and_then_the_history_says_that_it_is_shorter)
{
    uint64_t sum;
    size_t bytes = 0;

    begin();
    history->bytes_max = 2500;
    sum = run_randomly(2, 23 * HOUR_MS);
    CHECK(history->is_crowded);
    CHECK_INT(calls_of_the_week(), sum);
    history->bytes_max = 300;
    history_age(history);
    for (size_t i = 0; i < history->step_count; i++)
        bytes += history->steps[i].list.n;
    CHECK(bytes <= 300 && calls_of_the_week() < sum);
    CHECK(
        time_range_covered((struct time_range){.last_ms = HISTORY_MS, .to_ms = INT64_MAX}, history)
            .from_ms > START_MS + 12 * HOUR_MS);
    end();
}

TEST(a_time_that_has_not_come_has_no_calls)
{
    begin();
    for (int64_t ms = 0; ms < 2 * HISTORY_STEP_MS; ms += 1000) {
        struct counts_query q = {.range = {.to_ms = INT64_MAX}};

        history_begin(history, history->now_ms + 1000);
        add(&healthy[0], history->now_ms);
        history_age(history);
        q.range.from_ms = history->now_ms - 1000;
        CHECK(node_first(count(q), "rows"));
        q.range.from_ms = history->now_ms + 1000;
        CHECK(!node_first(count(q), "rows"));
    }
    end();
}

TEST(earlier_days_lose_their_details_before_the_present_does)
{
    const unsigned hosts = HISTORY_KEYS_MAX / 5;
    const struct node *row;

    begin();
    for (unsigned i = 0; i < hosts; i++)
        add(&(struct flow)FLOW(arena_printf(&arena, "h%u", i).p, "w1", 1, 500, 2, "why"), START_MS);
    history_age(history);
    CHECK_INT(history->keys.by_text.count, hosts);
    for (unsigned day = 0; day < 3; day++) {
        history_begin(history, history->now_ms + HISTORY_DAY_MS + 2 * HOUR_MS);
        add(&healthy[0], history->now_ms);
        history_age(history);
        CHECK_INT(history->keys.by_text.count, 2);
    }
    CHECK_INT(calls_of_the_week(), hosts + 3 * healthy[0].calls);
    row = node_first(
        count((struct counts_query){.range = {.last_ms = HISTORY_MS, .to_ms = INT64_MAX}}), "rows");
    CHECK_STR(node_text(row, "reason"), "why");
    CHECK_STR(node_text(row, "firstFailure"), "2023-11-14T22:00:00Z");
    CHECK_STR(node_text(row, "lastFailure"), "2023-11-14T23:00:00Z");
    end();
}

TEST(a_call_without_a_route_has_failed_unless_anybody_may_have_sent_it)
{
    static const struct call_counts one = {.n = {[COUNTER_CALLS] = 1, [COUNTER_FAILED] = 1}};

    for (unsigned kind = PARTY_SERVICE; kind <= PARTY_GATEWAY; kind++) {
        const struct call_name name = {.edge.from.kind = (enum party_kind)kind,
                                       .outcome = STR("NO_ROUTE")};
        const struct node *row;

        begin();
        history_begin(history, START_MS + ROUND_MS);
        history_add(history, history_key(history, &name), &one, START_MS, START_MS);
        history_age(history);
        row = node_first(count((struct counts_query){.range = {.to_ms = INT64_MAX}}), "rows");
        CHECK_INT(node_uint(row, "failed"), kind == PARTY_SERVICE);
        CHECK_INT(node_uint(row, "clientErrors"), kind == PARTY_GATEWAY);
        end();
    }
}

TEST(a_call_that_both_ends_report_counts_once)
{
    static const struct flow flows[] = {FLOW("s", "w1", 7, 200, 2, ),
                                        FLOW("s", "w1", 7, 200, 2, ARRIVED),
                                        FLOW("", "w1", 3, 200, 2, ARRIVED, .caller = "envoy"),
                                        {0}};

    begin();
    run(flows, 5);
    CHECK_INT(calls_of_the_week(), 10);
    end();
}

TEST(the_calls_that_a_restarted_agent_has_lost_count_as_the_destination_saw_them)
{
    static const struct flow lost[] = {FLOW("s", "w1", 50, 200, 2, ARRIVED),
                                       FLOW("s", "w1", 1, 200, 2, ),
                                       {0}},
                             failed[] = {FLOW("s", "w1", 50, 500, 2, ARRIVED),
                                         FLOW("s", "w1", 50, 500, 2, ),
                                         {0}};
    struct buf text;
    struct json_writer w = json_writer(&text);
    size_t at;

    begin();
    run(lost, 10);
    history_add_gap(history, (struct history_gap){START_MS, history->now_ms, STR("s")});
    run(failed, 10);
    buf_init(&text, SIZE_MAX);
    incidents_write(incidents, 0, INT64_MAX, INCIDENTS_ACTIVE, &w);
    CHECK(str_find(buf_str(&text), STR("100 of 200 calls failed"), &at));
    buf_done(&text);
    end();
}

TEST(a_broken_connection_at_the_destination_fails_no_request_that_was_served)
{
    static const struct history_key arrived = {.name = {.is_tcp = true, .is_destination = true}};
    static const struct call_counts sent = {.n = {[COUNTER_CALLS] = 100, [COUNTER_FAILED] = 3}},
                                    broken = {.n = {[COUNTER_CALLS] = 21, [COUNTER_FAILED] = 21}};

    for (int is_tcp = 0; is_tcp < 2; is_tcp++) {
        const struct history_key caller = {.name = {.is_tcp = is_tcp}};
        struct both_ends ends = {0};
        struct call_counts sum;

        both_ends_add(&ends, &caller, false, &sent);
        both_ends_add(&ends, &arrived, true, &broken);
        both_ends_combine(&ends, &sum);
        CHECK_INT(sum.n[COUNTER_FAILED], is_tcp ? 21 : 3);
    }
}
