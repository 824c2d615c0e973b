/* Who is named as bypassing a service's routes, and which reports of calls by address count. */
#include "test/unit/fixtures/server_world.h"

#include "cmd/modules/traffic/server/bypass.h"
#include "cmd/modules/traffic/server/history/history.h"
#include "mesh/schema/model.h"

#define NOW_MS 1700000000000ll
#define ADVICE "give Service api the annotation weft/calls-by-address: routed"
#define BYPASS " api by address, which bypasses its routes and drains; "
#define ONLY_NEW                                                                                   \
    "weft/calls-by-address covers only new connections through an agent of 0.9.0 or later"
#define HASH "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"

struct report {
    const char *caller, *route, *instance;
    int64_t age_ms;
    bool is_open, is_refused, is_outside, is_source, is_tcp, is_plain;
};

static struct history_key *add(struct history *h, const struct report *r)
{
    const struct call_name name = {
        .edge = {{r->is_outside ? PARTY_ADDRESS : PARTY_HOST, STR_NONE, str_from(r->caller)},
                 {PARTY_SERVICE, STR("a"), STR("api")},
                 STR_NONE},
        .host = r->is_outside ? STR_NONE : str_from(r->caller),
        .instance = str_from(r->instance),
        .route = str_from(r->route),
        .is_destination = !r->is_source,
        .is_tcp = r->is_tcp};
    const struct call_counts counts = {
        .n = {[COUNTER_CALLS] = 1, [COUNTER_REFUSED] = r->is_refused}};
    struct history_key *k = history_key(h, &name);

    history_add(h, k, &counts, NOW_MS - r->age_ms, NOW_MS - r->age_ms);
    k->open = r->is_open;
    k->plain_ms = r->is_plain ? NOW_MS - r->age_ms : 0;
    return k;
}

/* The host "web" has joined a minute ago, from 10.0.0.1. */
static void join_web(struct world *w)
{
    const struct ledger_token token = {.id = STR("web"),
                                       .secret = STR(HASH),
                                       .uses_max = 1,
                                       .expires_ms = NOW_MS,
                                       .unrestricted = true};
    struct ledger_join j = {.token = token.id,
                            .secret_hash = token.secret,
                            .host_name = token.id,
                            .pin = STR(HASH),
                            .address = STR("10.0.0.1"),
                            .now_ms = NOW_MS - 60000};
    struct registry_host host;

    CHECK(addr_parse(STR("10.0.0.1:4711"), &j.source));
    WORLD_OK(w, ledger_token_add(w->store, &token, &(struct ledger_audit){0}, &w->err));
    WORLD_OK(w, ledger_spend_token(w->store, &j, NULL, &w->arena, &host, NULL, &w->err));
}

TEST(callers_that_reach_an_instance_by_address_are_named)
{
    static const struct {
        struct report report;
        const char *host, *if_direct, *if_routed;
    } rows[] = {
        {{.caller = "web", .route = HISTORY_BY_ADDRESS, .instance = "one:81"},
         "one",
         "web calls" BYPASS ADVICE,
         ""},
        {{.caller = "web", .route = HISTORY_BY_ADDRESS, .instance = "one"}, "two", "", ""},
        {{.caller = "web", .route = "default"}, "", "", ""},
        {{.caller = "web", .route = HISTORY_BY_ADDRESS, .age_ms = BYPASS_RECENT_MS + 1},
         "",
         "",
         ""},
        {{.caller = "web", .route = HISTORY_BY_ADDRESS, .is_plain = true},
         "",
         "web calls" BYPASS ADVICE,
         "web calls" BYPASS ONLY_NEW},
        /* while it joined */
        {{.caller = "web", .route = HISTORY_BY_ADDRESS, .is_plain = true, .age_ms = 59000},
         "",
         "web calls" BYPASS ADVICE,
         ""},
        {{.caller = "10.0.0.1", .is_outside = true, .age_ms = 90000},
         "",
         "web calls" BYPASS ADVICE,
         ""},
        {{.caller = "pool",
          .route = HISTORY_BY_ADDRESS,
          .age_ms = BYPASS_RECENT_MS + 1,
          .is_open = true},
         "one",
         "pool calls" BYPASS ADVICE ", and make them reconnect",
         "pool calls" BYPASS "make them reconnect"},
        {{.caller = "pool", .route = HISTORY_BY_ADDRESS, .is_open = true, .is_source = true},
         "one",
         "pool calls" BYPASS ADVICE,
         "pool calls" BYPASS "make them reconnect"},
        {{.caller = "one", .route = HISTORY_BY_ADDRESS, .instance = "two"},
         "",
         "one calls" BYPASS "its instances may need that to reach each other",
         ""},
        {{.caller = "one", .route = HISTORY_BY_ADDRESS, .instance = "one:81"},
         "",
         "one calls" BYPASS ADVICE,
         ""},
        {{.caller = "prometheus", .route = HISTORY_SCRAPE}, "", "", ""},
        {{.caller = "zabbix", .route = HISTORY_BY_ADDRESS, .is_open = true}, "", "", ""},
        {{.caller = "10.0.0.9", .is_outside = true},
         "",
         "10.0.0.9 calls" BYPASS "join their hosts to the mesh, and " ADVICE,
         "10.0.0.9 calls" BYPASS "join their hosts to the mesh"},
        {{.caller = "10.0.0.9", .is_outside = true, .is_refused = true}, "", "", ""},
    };
    struct workload one = {.host = STR("one")}, *all = &one;
    struct service api = {.ns = STR("a"),
                          .name = STR("api"),
                          .workloads = &all,
                          .workload_count = 1,
                          .monitors = STR("other, zabbix")};
    struct world w = world_open();
    struct server_state server;

    join_web(&w);
    state_open(&w, &server);
    for (size_t i = 0; i < 2 * COUNT(rows); i++) {
        struct history *h = history_new(NOW_MS);
        struct bypass_list list;
        struct bypass *calls;

        api.routes_by_address = i % 2;
        (void)add(h, &rows[i / 2].report);
        calls = bypass_begin(&server, h, &w.arena);
        list = bypass_find(calls, &api, str_from(rows[i / 2].host));
        bypass_end(calls);
        assert_string_equal(arena_str(&w.arena, bypass_describe(&api, list, &w.arena)).p,
                            i % 2 ? rows[i / 2].if_routed : rows[i / 2].if_direct);
        history_free(h);
    }
    state_close(&server);
    world_close(&w);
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
