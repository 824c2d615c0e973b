/* The table of edges, with a clock of the test's own. */
#include "test/test.h"

#include "cmd/server/traffic/edges.h"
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

static bool add(struct party from, const char *row)
{
    struct node *n = NULL;
    struct err err;

    CHECK_INT(json_read(str_from(row), &arena, &n, &err), 0);
    return edges_add(all, from, web, n);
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

TEST(the_destination_adds_only_its_refusals_to_the_report_of_the_source)
{
    begin();
    edges_begin(all, 0);
    CHECK(add(shop, "{\"reporter\":\"source\",\"age\":1,\"requests\":10,\"failed\":1}"));
    CHECK(add(shop, "{\"reporter\":\"destination\",\"age\":1,\"requests\":9,\"refused\":4}"));
    CHECK_STR(node_text(first(), "hour.requests"), "10");
    CHECK_STR(node_text(first(), "hour.failed"), "1");
    CHECK_STR(node_text(first(), "hour.refused"), "4");
    CHECK_STR(node_text(first(), "rate.requests"), "1");
    end();
}

TEST(calls_leave_the_present_and_then_the_hour)
{
    begin();
    edges_begin(all, 0);
    CHECK(add(shop, "{\"reporter\":\"source\",\"requests\":60,\"sumMs\":180,\"open\":2}"));
    CHECK_STR(node_text(first(), "open"), "2");
    edges_begin(all, 15000);
    CHECK_STR(node_text(first(), "rate.requests"), "0");
    CHECK_STR(node_text(first(), "open"), "0");
    edges_begin(all, 59 * MINUTE_MS);
    CHECK_STR(node_text(first(), "hour.requests"), "60");
    CHECK_STR(node_get(first(), STR("history"))->first->first->text, "1");
    CHECK_STR(node_at(node_get(first(), STR("history"))->first, 3)->text, "3");
    edges_begin(all, 60 * MINUTE_MS);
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
    CHECK_STR(node_at(history, 59)->first->text, "500");
    CHECK_STR(node_text(first(), "rate.requests"), "500");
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
