/* The edges of a history, with a clock of the test's own. */
#include "test/test.h"

#include "cmd/modules/traffic/server/history/edges.h"
#include "mesh/base/random.h"
#include "mesh/format/json.h"
#include "proxy/telemetry/calls/call_json.h"

#define MINUTE_MS 60000ll
#define START_MS  (28333333 * MINUTE_MS)

static const struct party shop = {PARTY_SERVICE, STR_INIT("a"), STR_INIT("shop")};
static const struct party web = {PARTY_SERVICE, STR_INIT("b"), STR_INIT("web")};
static struct history *all;
static bool is_complete;
static struct arena arena;

static void begin(void)
{
    all = history_new(START_MS);
    arena_init(&arena);
}

static void end(void)
{
    history_free(all);
    arena_done(&arena);
}

static void begin_round(int64_t at_ms)
{
    history_begin(all, START_MS + at_ms);
}

static void add(struct party from, const char *row)
{
    struct call_counts c = {0};
    struct history_key *k;
    struct node *n = NULL;
    struct err err;
    int64_t at_ms;

    CHECK_INT(json_read(str_from(row), &arena, &n, &err), 0);
    k = history_key(
        all, &(struct call_name){.edge = {from, web, STR_NONE},
                                 .is_destination = !str_eq(node_text(n, "reporter"), STR("source")),
                                 .is_tcp = node_is_true(n, "tcp")});
    call_json_add(&c, n);
    at_ms = all->now_ms - 1000 * (int64_t)node_uint(n, "age");
    k->open += node_uint(n, "open");
    history_add(all, k, &c, at_ms - (int64_t)node_uint(n, "lengthMs"), at_ms);
}

/* `members` are those of a JSON object, with ' for ". */
static void report(const char *reporter, const char *members)
{
    char row[512];

    (void)snprintf(row, sizeof(row), "{'reporter':'%s',%s}", reporter, members);
    for (char *c = row; (c = strchr(c, '\''));)
        *c = '"';
    add(shop, row);
}

static const struct node *listed(struct edges_filter filter)
{
    struct buf out;
    struct json_writer w = json_writer(&out);
    struct node *list = NULL;
    struct err err;

    buf_init(&out, 1u << 24);
    json_array(&w, NULL);
    history_age(all);
    is_complete = edges_write(all, &filter, &w);
    json_end(&w);
    CHECK_INT(json_read(arena_str(&arena, buf_str(&out)), &arena, &list, &err), 0);
    buf_done(&out);
    return list;
}

static const struct node *first(void)
{
    const struct node *list = listed((struct edges_filter){.with_history = true});

    CHECK(list->first);
    return list->first;
}

static long long rounded(struct str number)
{
    return (long long)(strtod(arena_str(&arena, number).p, NULL) + 0.5);
}

static void check_hour(unsigned requests, unsigned failed, unsigned refused)
{
    const struct node *edge = first();

    CHECK_INT(rounded(node_text(edge, "hour.requests")), requests);
    CHECK_INT(rounded(node_text(edge, "hour.failed")), failed);
    CHECK_INT(rounded(node_text(edge, "hour.refused")), refused);
}

TEST(a_refused_request_does_not_hide_a_failed_one)
{
    begin();
    begin_round(0);
    report("source", "'age':1,'requests':10,'failed':1");
    report("destination", "'age':1,'requests':9,'refused':4");
    check_hour(10, 1, 4);
    CHECK_STR(node_text(first(), "rate.requests"), "1");
    end();
}

TEST(a_refused_connection_counts_once_and_as_refused)
{
    begin();
    begin_round(0);
    report("source", "'tcp':true,'requests':40,'failed':10,'open':2");
    report("destination", "'tcp':true,'requests':40,'refused':10,'broken':10,'open':2");
    check_hour(40, 0, 10);
    CHECK_STR(node_text(first(), "open"), "2");
    end();
}

TEST(refusals_that_the_caller_has_forgotten_are_a_share_of_all_calls)
{
    begin();
    begin_round(0);
    report("source", "'age':2,'requests':20");
    report("destination", "'age':2,'requests':20");
    report("destination", "'age':615,'requests':80,'refused':25");
    check_hour(100, 0, 25);
    end();
}

TEST(a_steady_rate_is_the_same_wherever_the_rounds_fall)
{
    for (int64_t at_ms = 0; at_ms < 5000; at_ms += 700) {
        begin();
        for (unsigned i = 0; i < 9; i++) {
            begin_round(at_ms + i * 5000ll);
            report("source", "'lengthMs':5000,'requests':500");
            if (i > 3)
                CHECK_INT(rounded(node_text(first(), "rate.requests")), 100);
        }
        end();
    }
}

TEST(the_destination_stands_in_for_a_caller_that_has_fallen_silent)
{
    begin();
    begin_round(0);
    report("source", "'requests':10");
    report("destination", "'requests':10");
    begin_round(MINUTE_MS);
    report("destination", "'requests':30,'failed':20,'latency':[[1,30]],'open':1");
    CHECK_STR(node_text(first(), "rate.requests"), "3");
    CHECK_STR(node_text(first(), "rate.failed"), "2");
    CHECK_STR(node_text(first(), "open"), "1");
    CHECK_INT(node_get(first(), STR("latency"))->count, 1);
    begin_round(2 * MINUTE_MS);
    report("source", "'age':75,'requests':30,'failed':20");
    check_hour(40, 20, 0);
    end();
}

TEST(a_call_that_succeeds_when_it_is_tried_again_has_not_failed)
{
    begin();
    begin_round(0);
    report("source", "'requests':10,'retries':4");
    report("destination", "'requests':14,'failed':4");
    check_hour(10, 0, 0);
    end();
}

/* What can become of a call, and what each end reports of it. NULL: nothing. */
static const struct fate {
    unsigned failed, refused;
    const char *source, *destination;
} fates[] = {
    {0, 0, "'requests':1", "'requests':1"},
    {1, 0, "'requests':1,'failed':1", "'requests':1,'failed':1"},
    {0, 1, "'requests':1", "'requests':1,'refused':1"},
    {0, 1, "'requests':1,'failed':1", "'requests':1,'refused':1,'broken':1"},
    {1, 0, "'requests':1,'failed':1", NULL},
    {0, 1, "'requests':1,'refused':1", NULL},
    {0, 0, "'requests':1,'retries':1", "'requests':2,'failed':1"},
};
#define FATES_OF_BOTH 4 /* the first: both ends see one call */

/* Each end reports a call with its own delay. In odd runs the caller misses some, as it does
 * mirrored requests, or when its agent is away or has restarted. */
TEST(the_hour_has_each_call_of_a_model_once)
{
    for (uint64_t seed = 0; seed < 200; seed++) {
        unsigned requests = 0, failed = 0, refused = 0;
        uint64_t dice = seed, missed = seed % 2 ? random_next(&dice) % 101 : 0;
        int64_t now_ms = 0;

        begin();
        for (; requests < 60; requests++) {
            const struct fate *f =
                &fates[random_next(&dice) % (seed % 2 ? FATES_OF_BOTH : COUNT(fates))];
            const char *const reporters[] = {"source", "destination"};
            const char *const rows[] = {random_next(&dice) % 100 < missed ? NULL : f->source,
                                        f->destination};

            now_ms += (int64_t)(random_next(&dice) % 40000);
            begin_round(now_ms);
            for (size_t i = 0; i < COUNT(rows); i++) {
                unsigned age = (unsigned)(random_next(&dice) % 90);

                if (rows[i])
                    report(reporters[i], arena_printf(&arena, "'age':%u,%s", age, rows[i]).p);
            }
            failed += f->failed;
            refused += f->refused;
        }
        check_hour(requests, failed, refused);
        end();
    }
}

TEST(calls_leave_the_present_and_then_the_hour)
{
    begin();
    begin_round(1000);
    add(shop,
        "{\"reporter\":\"source\",\"requests\":60,\"sumMs\":180,\"latency\":[[3,60]],\"open\":2}");
    CHECK_STR(node_text(first(), "open"), "2");
    begin_round(20000);
    CHECK_STR(node_text(first(), "rate.requests"), "0");
    CHECK_STR(node_text(first(), "open"), "0");
    begin_round(59 * MINUTE_MS);
    CHECK_STR(node_text(first(), "hour.requests"), "60");
    CHECK_STR(node_get(first(), STR("history"))->first->first->text, "1");
    CHECK_STR(node_at(node_get(first(), STR("history"))->first, 3)->text, "3");
    begin_round(60 * MINUTE_MS + 1000);
    CHECK_INT(listed((struct edges_filter){0})->count, 0);
    end();
}

TEST(minutes_before_the_history_and_in_a_gap_are_unknown)
{
    const struct node *history;

    begin();
    begin_round(3 * MINUTE_MS + 30000);
    history_add_gap(all, (struct history_gap){START_MS + 70000, START_MS + 110000, STR("h")});
    report("source", "'requests':30");
    history = node_get(first(), STR("history"));
    CHECK_INT(history->count, 60);
    for (size_t i = 0; i < 60; i++)
        CHECK_INT(node_at(history, i)->kind == NODE_NULL, i < 56 || i == 57);
    CHECK_STR(history->last->first->text, "1");
    end();
}

TEST(addresses_beyond_the_limit_share_an_edge_and_leave_room_for_services)
{
    begin();
    begin_round(0);
    for (unsigned i = 0; i < EDGES_STRANGERS_MAX + 7; i++) {
        const struct party one = {PARTY_ADDRESS, STR_NONE, arena_printf(&arena, "%u", i)};

        add(one, "{\"reporter\":\"destination\",\"requests\":1}");
    }
    for (const struct node *n = listed((struct edges_filter){0})->first; n; n = n->next)
        CHECK_INT(node_uint(n, "hour.requests"),
                  str_eq(node_text(n, "from.name"), STR("other")) ? 7 : 1);
    for (unsigned i = EDGES_STRANGERS_MAX + 1; i < EDGES_MAX; i++) {
        const struct party one = {PARTY_HOST, STR_NONE, arena_printf(&arena, "%u", i)};

        add(one, "{\"reporter\":\"source\"}");
    }
    CHECK(listed((struct edges_filter){0})->count == EDGES_MAX && is_complete);
    report("source", "'requests':1");
    CHECK(listed((struct edges_filter){0})->count == EDGES_MAX && !is_complete);
    end();
}
