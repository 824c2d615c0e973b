/* The table of edges, with a clock of the test's own. */
#include "test/test.h"

#include "cmd/server/traffic/edges.h"
#include "mesh/base/random.h"
#include "mesh/format/json.h"

#define MINUTE_MS 60000ll

static const struct party shop = {PARTY_SERVICE, STR_INIT("a"), STR_INIT("shop")};
static const struct party web = {PARTY_SERVICE, STR_INIT("b"), STR_INIT("web")};
static struct edges *all;
static struct arena arena;

static void begin(void)
{
    all = edges_new();
    arena_init(&arena);
}

static void end(void)
{
    edges_free(all);
    arena_done(&arena);
}

static bool add_row(struct party from, const char *row, bool is_late)
{
    struct node *n = NULL;
    struct err err;

    CHECK_INT(json_read(str_from(row), &arena, &n, &err), 0);
    return edges_add(all, (struct edge_name){from, web, STR_NONE}, n, is_late);
}

static bool add(struct party from, const char *row)
{
    return add_row(from, row, false);
}

/* `members` are those of a JSON object, with ' for ". */
static void report(const char *reporter, const char *members)
{
    char row[512];

    (void)snprintf(row, sizeof(row), "{'reporter':'%s',%s}", reporter, members);
    for (char *c = row; (c = strchr(c, '\''));)
        *c = '"';
    CHECK(add(shop, row));
}

static const struct node *listed(struct edges_filter filter)
{
    struct buf out;
    struct json_writer w = json_writer(&out);
    struct node *list = NULL;
    struct err err;

    buf_init(&out, 1u << 24);
    json_array(&w, NULL);
    edges_write(all, &filter, &w);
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

static long long peak(void)
{
    long long most = 0;

    for (const struct node *m = node_get(first(), STR("history"))->first; m; m = m->next)
        most = MAX(most, m->first ? rounded(m->first->text) : 0);
    return most;
}

TEST(a_refused_request_does_not_hide_a_failed_one)
{
    begin();
    edges_begin(all, 0);
    report("source", "'age':1,'requests':10,'failed':1");
    report("destination", "'age':1,'requests':9,'refused':4");
    check_hour(10, 1, 4);
    CHECK_STR(node_text(first(), "rate.requests"), "1");
    end();
}

TEST(a_refused_connection_counts_once_and_as_refused)
{
    begin();
    edges_begin(all, 0);
    report("source", "'tcp':true,'requests':40,'failed':10,'open':2");
    report("destination", "'tcp':true,'requests':40,'refused':10,'broken':10,'open':2");
    check_hour(40, 0, 10);
    CHECK_STR(node_text(first(), "open"), "2");
    end();
}

TEST(refusals_that_the_caller_has_forgotten_are_a_share_of_all_calls)
{
    begin();
    edges_begin(all, 0);
    report("source", "'span':3600,'age':2,'requests':20");
    report("destination", "'span':3600,'age':2,'requests':20");
    report("destination", "'span':3600,'age':615,'requests':80,'refused':25");
    check_hour(100, 0, 25);
    end();
}

TEST(the_oldest_calls_that_an_agent_remembers_make_no_peak)
{
    for (int64_t now_ms = 0; now_ms < MINUTE_MS; now_ms += 700) {
        begin();
        edges_begin(all, now_ms);
        for (int age = 0; age < 20; age++)
            report("source", arena_printf(&arena, "'span':330,'age':%d,'requests':3", age).p);
        report("source", "'span':330,'age':20,'requests':30");
        for (int age = 45; age < 330; age += 30)
            report("source", arena_printf(&arena, "'span':330,'age':%d,'requests':90", age).p);
        CHECK_INT(peak(), 3);
        end();
    }
}

TEST(what_a_host_has_overwritten_while_it_was_away_makes_no_peak)
{
    begin();
    edges_begin(all, 0);
    CHECK(add_row(shop, "{\"requests\":9000,\"estimated\":true,\"records\":30}", true));
    check_hour(30, 0, 0);
    end();
}

TEST(the_destination_stands_in_for_a_caller_that_has_fallen_silent)
{
    begin();
    edges_begin(all, 0);
    report("source", "'requests':10");
    report("destination", "'requests':10");
    edges_begin(all, MINUTE_MS);
    report("destination", "'requests':30,'failed':20,'latency':[[1,30]],'open':1");
    CHECK_STR(node_text(first(), "rate.requests"), "3");
    CHECK_STR(node_text(first(), "rate.failed"), "2");
    CHECK_STR(node_text(first(), "open"), "1");
    CHECK_INT(node_get(first(), STR("latency"))->count, 1);
    edges_begin(all, 2 * MINUTE_MS);
    report("source", "'age':75,'requests':30,'failed':20");
    check_hour(40, 20, 0);
    end();
}

TEST(a_call_that_succeeds_when_it_is_tried_again_has_not_failed)
{
    begin();
    edges_begin(all, 0);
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
            edges_begin(all, now_ms);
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
    edges_begin(all, 1000);
    CHECK(add(shop, "{\"reporter\":\"source\",\"requests\":60,\"sumMs\":180,\"open\":2}"));
    CHECK_STR(node_text(first(), "open"), "2");
    edges_begin(all, 15000);
    CHECK_STR(node_text(first(), "rate.requests"), "0");
    CHECK_STR(node_text(first(), "open"), "0");
    edges_begin(all, 59 * MINUTE_MS);
    CHECK_STR(node_text(first(), "hour.requests"), "60");
    CHECK_STR(node_get(first(), STR("history"))->first->first->text, "1");
    CHECK_STR(node_at(node_get(first(), STR("history"))->first, 3)->text, "3");
    edges_begin(all, 60 * MINUTE_MS + 1000);
    CHECK_INT(listed((struct edges_filter){0})->count, 0);
    CHECK(!edges_is_reported(all, &shop, &web));
    end();
}

TEST(minutes_that_an_agent_has_forgotten_are_unknown)
{
    const struct node *history;

    begin();
    edges_begin(all, 30000);
    CHECK(add(shop, "{\"reporter\":\"source\",\"age\":1,\"span\":2,\"requests\":1000}"));
    history = node_get(first(), STR("history"));
    CHECK_INT(history->count, 60);
    CHECK_INT(node_at(history, 58)->kind, NODE_NULL);
    CHECK_INT(node_at(history, 59)->kind, NODE_NULL);
    CHECK_INT(rounded(node_text(first(), "rate.requests")), 500);
    check_hour(1000, 0, 0);
    end();
}

TEST(addresses_beyond_the_limit_share_an_edge_and_leave_room_for_services)
{
    begin();
    edges_begin(all, 0);
    for (unsigned i = 0; i < EDGES_STRANGERS_MAX + 7; i++) {
        const struct party one = {PARTY_ADDRESS, STR_NONE, arena_printf(&arena, "%u", i)};

        CHECK(add(one, "{\"reporter\":\"destination\",\"requests\":1}"));
    }
    CHECK_STR(
        node_text(listed((struct edges_filter){.name = STR("other")})->first, "hour.requests"),
        "7");
    for (unsigned i = EDGES_STRANGERS_MAX + 1; i < EDGES_MAX; i++) {
        const struct party one = {PARTY_HOST, STR_NONE, arena_printf(&arena, "%u", i)};

        CHECK(add(one, "{\"reporter\":\"source\"}"));
    }
    CHECK(!add(shop, "{\"reporter\":\"source\"}"));
    end();
}

TEST(a_row_with_nonsense_counts_as_nothing)
{
    begin();
    edges_begin(all, 0);
    CHECK(add(shop, "{\"reporter\":\"source\",\"age\":-9,\"span\":1e99,\"requests\":\"x\","
                    "\"latency\":[1,[],[2],{},[99999999999999999999,-1]]}"));
    CHECK_STR(node_text(first(), "hour.requests"), "0");
    CHECK_INT(node_get(first(), STR("latency"))->count, 0);
    end();
}
