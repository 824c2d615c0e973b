/* Who is named as bypassing a service's routes, and which reports of calls by address count. */
#include "test/test.h"

#include "cmd/server/traffic/bypass.h"
#include "cmd/server/traffic/history/history.h"
#include "mesh/schema/model.h"

#define NOW_MS 1700000000000ll
#define ADVICE "give Service api the annotation weft/calls-by-address: routed"
#define BYPASS " api by address, which bypasses its routes and drains; "

struct report {
    const char *caller, *route, *instance;
    int64_t age_ms;
    bool is_open, is_refused, is_outside, is_source, is_tcp;
};

static struct history_key *add(struct history *h, const struct report *r)
{
    const struct call_name name = {
        .edge = {{r->is_outside ? PARTY_ADDRESS : PARTY_HOST, STR_NONE, str_from(r->caller)},
                 {PARTY_SERVICE, STR("a"), STR("api")},
                 STR_NONE},
        .instance = str_from(r->instance),
        .route = str_from(r->route),
        .is_destination = !r->is_source,
        .is_tcp = r->is_tcp};
    const struct call_counts counts = {
        .n = {[COUNTER_CALLS] = 1, [COUNTER_REFUSED] = r->is_refused}};
    struct history_key *k = history_key(h, &name);

    history_add(h, k, &counts, NOW_MS - r->age_ms, NOW_MS - r->age_ms);
    k->open = r->is_open;
    return k;
}

TEST(callers_that_reach_an_instance_by_address_are_named)
{
    static const struct {
        struct report report;
        const char *host, *sentence;
    } rows[] = {
        {{.caller = "web", .route = HISTORY_BY_ADDRESS, .instance = "one:81"},
         "one",
         "web calls" BYPASS ADVICE},
        {{.caller = "web", .route = HISTORY_BY_ADDRESS, .instance = "one"}, "two", ""},
        {{.caller = "web", .route = "default"}, "", ""},
        {{.caller = "web", .route = HISTORY_BY_ADDRESS, .age_ms = BYPASS_RECENT_MS + 1}, "", ""},
        {{.caller = "pool",
          .route = HISTORY_BY_ADDRESS,
          .age_ms = BYPASS_RECENT_MS + 1,
          .is_open = true},
         "one",
         "pool calls" BYPASS ADVICE},
        {{.caller = "prometheus", .route = HISTORY_SCRAPE}, "", ""},
        {{.caller = "zabbix", .route = HISTORY_BY_ADDRESS}, "", ""},
        {{.caller = "10.0.0.9", .is_outside = true},
         "",
         "10.0.0.9 calls" BYPASS "join their hosts to the mesh, and " ADVICE},
        {{.caller = "10.0.0.9", .is_outside = true, .is_refused = true}, "", ""},
    };
    const struct service api = {
        .ns = STR("a"), .name = STR("api"), .monitors = STR("other, zabbix")};

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct history *h = history_new(NOW_MS);
        struct bypass_list list;
        struct arena a;

        arena_init(&a);
        (void)add(h, &rows[i].report);
        list = bypass_find(NULL, h, &api, str_from(rows[i].host), &a);
        assert_string_equal(arena_str(&a, bypass_describe(&api, list, &a)).p, rows[i].sentence);
        arena_done(&a);
        history_free(h);
    }
}

TEST(a_destination_repeats_only_what_the_caller_can_report)
{
    static const struct {
        bool is_source_tcp, is_tcp;
        const char *route;
        bool is_repeat;
    } rows[] = {
        {false, false, "default", true},
        {false, false, HISTORY_BY_ADDRESS, false}, /* the caller calls by name too */
        {true, false, "default", false},           /* the destination does not mark the requests */
        {true, true, HISTORY_BY_ADDRESS, true},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        const struct report source = {.caller = "web",
                                      .is_source = true,
                                      .is_tcp = rows[i].is_source_tcp},
                            destination = {
                                .caller = "web", .route = rows[i].route, .is_tcp = rows[i].is_tcp};
        struct history *h = history_new(NOW_MS);

        (void)add(h, &source);
        assert_int_equal(history_is_repeat(h, add(h, &destination)), rows[i].is_repeat);
        history_free(h);
    }
}
