/* Silence of the server removes no live host, and dead hosts are removed in the end. */
#include "cmd/modules/traffic/server/history/history.h"
#include "cmd/modules/traffic/server/history/reach.h"
#include "test/unit/fixtures/server_world.h"

#define MINUTE    60000ll
#define HOUR      (60 * MINUTE)
#define HOSTS_MAX 64u

/* Hosts h0, h1 and so on, which are removed after an hour. */
struct fleet {
    struct server_world m;
    struct str ids[HOSTS_MAX];
    size_t count;
    struct task task;
};

static struct response join(struct fleet *f, const char *name, struct str csr)
{
    struct token token;

    f->m.alice.now_ms = loop_wall_ms(f->m.state.loop);
    token = server_token(&f->m, (struct enrol_token){.remove_after_ms = HOUR});
    return server_join(&f->m, &token, name, csr, 0);
}

static void add_host(struct fleet *f)
{
    const char *name = arena_printf(&f->m.w.arena, "h%zu", f->count).p;
    const struct response r = join(f, name, server_csr(&f->m));

    CHECK_INT(r.status, 200);
    f->ids[f->count] = node_text(r.body, "hostId");
    presence_gained(f->m.state.presences, f->ids[f->count++]);
}

static void fleet_open(struct fleet *f, size_t count)
{
    server_open(&f->m);
    f->count = 0;
    while (f->count < count)
        add_host(f);
}

static void pass(struct fleet *f, int64_t ms)
{
    for (; ms > 0; ms -= MINUTE / 2)
        server_pass(&f->m, MIN(ms, MINUTE / 2));
}

/* The first `count` hosts. */
static void silence(struct fleet *f, size_t count)
{
    for (size_t i = 0; i < count; i++)
        presence_lost(f->m.state.presences, f->ids[i]);
}

static void restart_server(struct fleet *f)
{
    presence_save(f->m.state.presences);
    presence_free(f->m.state.presences);
    WORLD_OK(&f->m.w, !(f->m.state.presences = presence_new(&f->m.state, &f->m.w.err)));
}

static enum presence state_of(const struct fleet *f, size_t host)
{
    return registry_host(f->m.state.registry, f->ids[host])
               ? presence_of(f->m.state.presences, f->ids[host])
               : PRESENCE_GONE;
}

static size_t count_members(const struct fleet *f)
{
    return registry_host_count(f->m.state.registry);
}

static bool status_says(struct fleet *f, const char *text)
{
    return text_has(server_call(&f->m, SENDER_ROOT, "GET", "/v1/status", NULL).text, text);
}

TEST(clocks_stop_if_most_hosts_are_silent_and_the_dead_are_removed_in_the_end)
{
    static const struct {
        size_t hosts, silent;
        enum presence after_70_minutes;
    } rows[] = {
        {1, 1, PRESENCE_WITHDRAWN}, /* which harms nobody */
        {2, 1, PRESENCE_GONE},        {2, 2, PRESENCE_LAST_RESORT}, {3, 1, PRESENCE_GONE},
        {3, 2, PRESENCE_LAST_RESORT}, {3, 3, PRESENCE_LAST_RESORT}, {8, 4, PRESENCE_GONE},
        {8, 5, PRESENCE_LAST_RESORT},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        const enum presence want = rows[i].after_70_minutes;
        struct fleet f;

        fleet_open(&f, rows[i].hosts);
        silence(&f, rows[i].silent);
        pass(&f, 70 * MINUTE);
        for (size_t k = 0; k < f.count; k++)
            CHECK_INT(state_of(&f, k), k < rows[i].silent ? want : PRESENCE_IN_USE);
        CHECK_INT(status_says(&f, "remove_after are stopped"), want == PRESENCE_LAST_RESORT);
        server_pass(&f.m, PRESENCE_HOLD_MS - 2 * HOUR);
        pass(&f, MINUTE);
        CHECK_INT(state_of(&f, 0), want);
        pass(&f, 2 * HOUR);
        CHECK_INT(count_members(&f), rows[i].hosts - rows[i].silent);
        CHECK(!status_says(&f, "are stopped"));
        server_close(&f.m);
    }
}

TEST(after_the_hosts_return_the_clock_of_a_dead_one_goes_on_where_it_stopped)
{
    struct fleet f;

    fleet_open(&f, 5);
    silence(&f, 1);
    pass(&f, 40 * MINUTE);
    silence(&f, 5);
    pass(&f, 5 * HOUR);
    for (size_t i = 1; i < f.count; i++) {
        presence_gained(f.m.state.presences, f.ids[i]);
        pass(&f, 5000);
    }
    pass(&f, 18 * MINUTE);
    CHECK_INT(state_of(&f, 0), PRESENCE_LAST_RESORT);
    pass(&f, 4 * MINUTE);
    CHECK_INT(state_of(&f, 0), PRESENCE_GONE);
    CHECK_INT(count_members(&f), 4);
    server_close(&f.m);
}

TEST(a_rule_that_cuts_the_hosts_off_one_by_one_stops_the_clocks_too)
{
    struct fleet f;

    fleet_open(&f, 8);
    for (size_t i = 0; i < 7; i++) {
        presence_lost(f.m.state.presences, f.ids[i]);
        pass(&f, 5 * MINUTE);
    }
    pass(&f, 3 * HOUR);
    CHECK_INT(count_members(&f), 8);
    server_close(&f.m);
}

TEST(a_restart_of_the_server_neither_starts_the_clocks_nor_prolongs_their_stop)
{
    struct fleet f;

    fleet_open(&f, 4);
    restart_server(&f); /* and it is cut off from its start */
    presence_gained(f.m.state.presences, f.ids[3]);
    for (int day = 0; day < 6; day++) {
        pass(&f, MINUTE);
        server_pass(&f.m, 24 * HOUR);
        restart_server(&f);
        presence_gained(f.m.state.presences, f.ids[3]);
        CHECK_INT(state_of(&f, 0), PRESENCE_LAST_RESORT);
    }
    CHECK(presence_away_ms(f.m.state.presences, f.ids[0]) > 6 * 24 * HOUR);
    server_pass(&f.m, 26 * HOUR);
    pass(&f, MINUTE);
    CHECK_INT(count_members(&f), 1);
    server_close(&f.m);
}

TEST(a_group_that_shuts_most_of_its_machines_down_stops_no_clock)
{
    for (size_t left = 0; left < 3; left++) {
        struct fleet f;

        fleet_open(&f, 8);
        for (size_t i = 0; i < 8 - left; i++)
            presence_left(f.m.state.presences, f.ids[i],
                          i % 2 ? DEPARTURE_STOP : DEPARTURE_SHUTDOWN);
        silence(&f, 8 - left);
        pass(&f, 30 * MINUTE);
        CHECK(!status_says(&f, "are stopped"));
        pass(&f, 31 * MINUTE);
        CHECK_INT(count_members(&f), left);
        server_close(&f.m);
    }
}

TEST(machines_that_are_terminated_and_replaced_all_day_stop_no_clock)
{
    struct fleet f;

    fleet_open(&f, 2);
    for (size_t i = 0; i < 30; i++) {
        presence_lost(f.m.state.presences, f.ids[f.count - 1]);
        pass(&f, MINUTE);
        add_host(&f);
        if (i == 10) {
            restart_server(&f);
            presence_gained(f.m.state.presences, f.ids[0]);
            presence_gained(f.m.state.presences, f.ids[f.count - 1]);
        }
        pass(&f, 4 * MINUTE);
        CHECK(count_members(&f) <= 2 + 12);
    }
    server_close(&f.m);
}

TEST(terminated_machines_are_removed_an_hour_after_their_group_has_grown_again)
{
    struct fleet f;

    fleet_open(&f, 8);
    silence(&f, 6);
    pass(&f, 10 * HOUR);
    add_host(&f);
    add_host(&f);
    pass(&f, 62 * MINUTE);
    CHECK_INT(count_members(&f), 4);
    server_close(&f.m);
}

TEST(after_a_pause_of_the_server_hosts_have_the_time_to_connect)
{
    struct fleet f;

    fleet_open(&f, 5);
    silence(&f, 2);
    pass(&f, MINUTE);
    server_pass(&f.m, 70 * MINUTE);
    pass(&f, 13000);
    CHECK_INT(count_members(&f), 5);
    presence_gained(f.m.state.presences, f.ids[0]);
    pass(&f, 3000);
    CHECK_INT(state_of(&f, 0), PRESENCE_IN_USE);
    CHECK_INT(state_of(&f, 1), PRESENCE_GONE);
    server_close(&f.m);
}

/* As the timers of the sessions do in the first turn after a pause. */
static void end_sessions(struct task *t, unsigned notes)
{
    struct fleet *f = CONTAINER(t, struct fleet, task);

    (void)notes;
    for (size_t i = 2; i < f->count; i++)
        presence_lost(f->m.state.presences, f->ids[i]);
}

TEST(sessions_that_end_with_a_pause_of_the_server_stop_no_clock)
{
    struct fleet f;

    fleet_open(&f, 5);
    silence(&f, 2);
    pass(&f, MINUTE);
    task_init(&f.task, f.m.state.loop, end_sessions);
    task_wake(&f.task, 1);
    server_pass(&f.m, 70 * MINUTE);
    task_forget(&f.task);
    for (size_t i = 2; i < f.count; i++)
        presence_gained(f.m.state.presences, f.ids[i]);
    pass(&f, MINUTE);
    CHECK_INT(count_members(&f), 3);
    server_close(&f.m);
}

/* ---- callers ---- */

struct call {
    enum outcome outcome;
    int64_t age_ms;
    uint64_t connection_ms; /* not 0: it is a TCP connection that has lasted so long */
};

/* Report calls to h0, which end with one of age 0. */
static void report(struct fleet *f, const struct call *calls)
{
    struct history *h = history_new(loop_wall_ms(f->m.state.loop));

    for (const struct call *call = calls; call->age_ms > 0; call++) {
        const struct call_name name = {
            .edge.to = {PARTY_SERVICE, STR("a"), STR("web")},
            .instance = STR("h0:8080"),
            .outcome = str_from(call->outcome ? outcome_code(call->outcome) : NULL),
            .is_tcp = call->connection_ms > 0};
        struct call_counts c = {0};

        c.n[COUNTER_CALLS] = 1;
        c.n[COUNTER_FAILED] = call->outcome != OUTCOME_NONE;
        c.n[name.is_tcp ? COUNTER_CONNECTIONS : COUNTER_LATENCY] = 1;
        c.n[COUNTER_CONNECTION_MS] = call->connection_ms;
        history_add(h, history_key(h, &name), &c, h->now_ms - call->age_ms,
                    h->now_ms - call->age_ms);
    }
    reach_review(&f->m.state, h);
    history_free(h);
}

TEST(a_host_that_callers_have_reached_in_its_silence_stays_a_last_resort)
{
    /* The session has ended a minute before the report. */
    static const struct {
        struct call calls[3];
        bool has_stopped, stays;
    } rows[] = {
        {{{.age_ms = 1000}}, false, true},
        {{{.age_ms = 51000}}, false, true}, /* other instances have taken its calls since */
        {{{.age_ms = 1000, .connection_ms = 20}}, false, true},
        {{{OUTCOME_CONNECT_TIMEOUT, 9000, 0}, {.age_ms = 1000}}, false, true},
        {{{.age_ms = 9000}, {OUTCOME_CONNECT_TIMEOUT, 1000, 0}}, false, false},
        {{{.age_ms = 61000}}, false, false},                        /* before it died */
        {{{.age_ms = 1000, .connection_ms = 90000}}, false, false}, /* a pool has given up */
        {{{.age_ms = 30000}}, true, false},                         /* it has completed its calls */
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct fleet f;

        fleet_open(&f, 3);
        if (rows[i].has_stopped)
            presence_left(f.m.state.presences, f.ids[0], DEPARTURE_STOP);
        silence(&f, 1);
        pass(&f, MINUTE);
        report(&f, rows[i].calls);
        CHECK_INT(status_says(&f, "stay a last resort: h0;"), rows[i].stays);
        restart_server(&f);
        presence_gained(f.m.state.presences, f.ids[1]);
        presence_gained(f.m.state.presences, f.ids[2]);
        pass(&f, 70 * MINUTE);
        CHECK_INT(state_of(&f, 0), rows[i].stays ? PRESENCE_LAST_RESORT : PRESENCE_GONE);
        if (i % 2)
            server_pass(&f.m, PRESENCE_HOLD_MS);
        else
            report(&f, (struct call[]){{OUTCOME_CONNECT_FAILED, 1000, 0}, {0}});
        pass(&f, 62 * MINUTE);
        CHECK_INT(count_members(&f), 2);
        server_close(&f.m);
    }
}

/* ---- hosts that were removed ---- */

TEST(status_names_a_removed_host_for_as_long_as_it_tries_to_connect)
{
    struct fleet f;
    struct sender agent;

    fleet_open(&f, 3);
    agent = sender_host(&f.m, f.ids[0]);
    silence(&f, 1);
    pass(&f, 61 * MINUTE);
    CHECK(!status_says(&f, "still try to connect"));
    CHECK_INT(server_call(&f.m, agent, "GET", "/v1/agent/stream", NULL).status, 403);
    CHECK(status_says(&f, "serve nobody: h0 (192.0.2.1);"));
    pass(&f, 2 * MINUTE);
    CHECK(!status_says(&f, "still try to connect"));
    server_close(&f.m);
}

TEST(a_removed_host_without_a_certificate_is_named_by_its_key_until_it_joins_again)
{
    struct fleet f;
    struct str csr, id;

    fleet_open(&f, 1);
    csr = server_csr(&f.m);
    id = node_text(join(&f, "old", csr).body, "hostId");
    pass(&f, 63 * MINUTE);
    for (int is_own = 0; is_own < 2; is_own++) {
        struct buf body;
        struct json_writer w = server_body(&body);

        json_str(&w, "host", id);
        json_str(&w, "csr", is_own ? csr : server_csr(&f.m));
        CHECK_INT(server_post(&f.m, SENDER_STRANGER, "/v1/agent/recover", &w).status, 403);
        CHECK_INT(status_says(&f, "serve nobody: old ("), is_own);
    }
    CHECK_INT(join(&f, "old", csr).status, 200);
    CHECK(!status_says(&f, "still try to connect"));
    server_close(&f.m);
}
