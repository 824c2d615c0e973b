/* Sessions, as an agent sees them on the wire. */
#include "cmd/server/session/session.h"

#include "cmd/server/session/session_parts.h"
#include "mesh/base/limits.h"
#include "mesh/os/problems.h"
#include "store/sqlite/replica.h"
#include "test/unit/fixtures/server_world.h"

#define QUIET_MS 2000 /* longer than any debounce */
#define SERVICE(name)                                                                              \
    "{\"namespace\":\"default\",\"name\":\"" name "\",\"account\":\"" name                         \
    "\",\"protocol\":\"http\",\"port\":8080,\"servicePort\":80}"
#define HELLO(services)                                                                            \
    "{\"type\":\"hello\",\"version\":\"1\",\"sum\":\"\","                                          \
    "\"addressIsSet\":false,\"subscriptions\":[\"default/"                                         \
    "web.default.svc.cluster.local\"],\"services\":[" services "]}"

static void say(struct client *c, const char *json)
{
    size_t n = strlen(json);
    const char head[] = {0, 0, (char)(n >> 8), (char)n};

    client_send(c, (struct str){head, sizeof(head)});
    client_send(c, str_from(json));
}

static bool has(struct client *c, const char *text)
{
    return text_has(client_read(c), text);
}

static void dial(struct server_world *m, struct client *c, struct str host)
{
    struct sender agent = sender_host(m, host);

    agent.fields = "Upgrade: weft-sync/1\r\n";
    client_open(m, c, server_request(m, agent, "GET", "/v1/agent/stream", STR("")));
    PASS_UNTIL(m, has(c, "\r\n\r\n"));
}

/* Connect, and wait for the first commit. */
static void greet(struct server_world *m, struct client *c, struct str host, const char *hello)
{
    dial(m, c, host);
    say(c, hello);
    PASS_UNTIL(m, has(c, "\"seq\":1"));
}

/* Return once the server has handled all that was said before. */
static void ping(struct server_world *m, struct client *c)
{
    client_read(c);
    buf_clear(&c->in);
    say(c, "{\"type\":\"ping\"}");
    PASS_UNTIL(m, has(c, "pong"));
}

TEST(a_service_without_a_grant_is_refused_and_the_others_are_published)
{
    struct server_world m;
    struct client c;
    struct str host;
    size_t count;

    server_open(&m);
    host = server_add_host(&m, "one", "web");
    greet(&m, &c, host, HELLO(SERVICE("web") "," SERVICE("db")));
    CHECK(has(&c, "\"type\":\"refused\",\"namespace\":\"default\",\"service\":\"db\""));
    CHECK(has(&c, "endpoints/default/web.default.svc.cluster.local"));
    CHECK(has(&c, "192.0.2.1"));
    CHECK_STR(registry_workloads_of(m.state.registry, host, &count)->service, "web");
    CHECK_INT(count, 1);
    client_close(&c);
    server_close(&m);
}

TEST(the_next_push_waits_for_the_acknowledgement_and_has_the_latest_state)
{
    struct server_world m;
    struct client c;

    server_open(&m);
    greet(&m, &c, server_add_host(&m, "one", "web"), HELLO(SERVICE("web")));
    server_apply(&m, server_route_yaml(&m, "web", 418, ""));
    server_pass(&m, QUIET_MS);
    server_apply(&m, server_route_yaml(&m, "web", 451, ""));
    server_pass(&m, QUIET_MS);
    CHECK_INT(m.state.stats.pushes, 1);
    say(&c, "{\"type\":\"ack\",\"seq\":1}");
    PASS_UNTIL(&m, has(&c, "\"seq\":2,\"revision\":2"));
    CHECK(has(&c, "\"status\":451") && !has(&c, "\"status\":418"));
    CHECK(!sessions_are_synced(&m.state));
    say(&c, "{\"type\":\"ack\",\"seq\":2}");
    ping(&m, &c);
    CHECK(sessions_are_synced(&m.state));
    client_close(&c);
    server_close(&m);
}

static void acknowledge(struct server_world *m, struct client *c, unsigned seq)
{
    say(c, arena_printf(&m->w.arena, "{\"type\":\"ack\",\"seq\":%u}", seq).p);
    ping(m, c);
}

TEST(only_services_that_a_host_does_not_call_wait_for_the_rate_of_announcements)
{
    struct client c, db, web, mail;
    struct server_world m;

    server_open(&m);
    greet(&m, &c, server_add_host(&m, "one", "shop"), HELLO(SERVICE("shop")));
    acknowledge(&m, &c, 1);
    m.state.sessions->announced_us = (loop_now_ms(m.state.loop) + 5 * QUIET_MS) * 1000;
    greet(&m, &db, server_add_host(&m, "two", "db"), HELLO(SERVICE("db")));
    server_pass(&m, QUIET_MS);
    CHECK(!has(&c, "service/default/db."));
    greet(&m, &web, server_add_host(&m, "three", "web"), HELLO(SERVICE("web")));
    server_pass(&m, QUIET_MS);
    CHECK(has(&c, "endpoints/default/web.") && has(&c, "service/default/db."));
    acknowledge(&m, &c, 2);
    CHECK(session_is_synced(
        session_each(&m.state, session_each(&m.state, session_each(&m.state, NULL)))));
    greet(&m, &mail, server_add_host(&m, "four", "mail"), HELLO(SERVICE("mail")));
    server_pass(&m, QUIET_MS);
    CHECK(!has(&c, "service/default/mail."));
    server_pass(&m, 2 * QUIET_MS);
    CHECK(has(&c, "service/default/mail."));
    client_close(&mail);
    client_close(&web);
    client_close(&db);
    client_close(&c);
    server_close(&m);
}

TEST(announcements_are_slower_while_many_services_are_added)
{
    struct server_world m;
    struct client c, db;
    struct buf yaml;
    int64_t before_us;

    server_open(&m);
    greet(&m, &c, server_add_host(&m, "one", "shop"), HELLO(SERVICE("shop")));
    acknowledge(&m, &c, 1);
    CHECK_INT(m.state.sessions->crowd.until_ms, 0);
    buf_init(&yaml, SIZE_MAX);
    for (int i = 0; i < 40; i++)
        buf_printf(
            &yaml,
            "---\napiVersion: networking.istio.io/v1\nkind: ServiceEntry\nmetadata: {name: e%d}\n"
            "spec: {hosts: [e%d.example], ports: [{number: 80, name: http}]}\n",
            i, i);
    server_apply(&m, arena_str(&m.w.arena, buf_str(&yaml)).p);
    buf_done(&yaml);
    PASS_UNTIL(&m, m.state.sessions->crowd.until_ms > 0);
    acknowledge(&m, &c, 2);
    m.state.sessions->crowd.until_ms = loop_now_ms(m.state.loop) + 3600000;
    before_us = m.state.sessions->announced_us = loop_now_ms(m.state.loop) * 1000;
    greet(&m, &db, server_add_host(&m, "two", "db"), HELLO(SERVICE("db")));
    PASS_UNTIL(&m, has(&c, "service/default/db."));
    CHECK(m.state.sessions->announced_us - before_us >= 5000);
    client_close(&db);
    client_close(&c);
    server_close(&m);
}

static bool has_problem(const char *code)
{
    struct problems p = {0};
    bool found = false;

    problems_add_raised(&p);
    for (size_t i = 0; i < p.problems.count; i++)
        found |= str_eq(p.problems.codes[i], str_from(code));
    problems_done(&p);
    return found;
}

static void subscribe_to_many(struct server_world *m, struct client *c, const char *prefix)
{
    for (unsigned i = 0; i < LIMIT_SUBSCRIPTIONS; i += 1000) {
        struct buf b;

        buf_init(&b, 60000);
        buf_adds(&b, "{\"type\":\"subscribe\",\"services\":[");
        for (unsigned k = i; k < i + 1000; k++)
            buf_printf(&b, "%s\"%s%u\"", k > i ? "," : "", prefix, k);
        buf_adds(&b, "]}");
        say(c, arena_str(&m->w.arena, buf_str(&b)).p);
        buf_done(&b);
        ping(m, c);
    }
}

TEST(the_limit_of_subscriptions_is_a_problem)
{
    struct server_world m;
    struct client c;

    server_open(&m);
    greet(&m, &c, server_add_host(&m, "one", "web"), HELLO(SERVICE("web")));
    CHECK(!has_problem("subscription-limit"));
    subscribe_to_many(&m, &c, "default/gone");
    CHECK(has_problem("subscription-limit"));
    client_close(&c);
    server_close(&m);
    CHECK(!has_problem("subscription-limit"));
}

TEST(a_reserve_is_sent_on_request_and_again_only_after_a_change)
{
    struct server_world m;
    struct client c;

    server_open(&m);
    greet(&m, &c, server_add_host(&m, "one", "web"), HELLO(SERVICE("web")));
    server_pass(&m, QUIET_MS);
    CHECK(!has(&c, "\"type\":\"reserve\""));
    buf_clear(&c.in); /* the list of ejections is "complete", too */
    say(&c, "{\"type\":\"reserve\"}");
    PASS_UNTIL(&m, has(&c, "\"complete\":true"));
    say(&c, "{\"type\":\"reserve\"}");
    ping(&m, &c);
    server_pass(&m, QUIET_MS);
    CHECK(!has(&c, "\"type\":\"reserve\""));
    server_apply(&m, server_route_yaml(&m, "web", 418, ""));
    server_pass(&m, QUIET_MS);
    PASS_UNTIL(&m, has(&c, "\"complete\":true"));
    CHECK(has(&c, "\"status\":418"));
    client_close(&c);
    server_close(&m);
}

TEST(an_agent_that_rejects_a_push_is_not_in_sync)
{
    struct server_world m;
    struct client c;

    server_open(&m);
    greet(&m, &c, server_add_host(&m, "one", "web"), HELLO(SERVICE("web")));
    say(&c, "{\"type\":\"nack\",\"seq\":1,\"errors\":[{\"detail\":\"planted\"}]}");
    ping(&m, &c);
    CHECK_INT(m.state.stats.nacks, 1);
    CHECK(!sessions_are_synced(&m.state));
    client_close(&c);
    server_close(&m);
}

TEST(an_agent_is_not_in_sync_before_its_hello)
{
    struct server_world m;
    struct client c;
    struct str host;

    server_open(&m);
    host = server_add_host(&m, "one", "web");
    server_apply(&m, server_route_yaml(&m, "web", 418, ""));
    server_pass(&m, QUIET_MS);
    dial(&m, &c, host);
    CHECK(!session_is_synced(session_of(&m.state, host)));
    CHECK_INT(session_revision(session_of(&m.state, host)), 0);
    say(&c, HELLO(SERVICE("web")));
    PASS_UNTIL(&m, has(&c, "\"seq\":1"));
    acknowledge(&m, &c, 1);
    CHECK(session_is_synced(session_of(&m.state, host)));
    client_close(&c);
    server_close(&m);
}

TEST(only_a_member_that_begins_with_hello_keeps_a_session)
{
    struct server_world m;
    struct client c;

    server_open(&m);
    dial(&m, &c, STR("01ARZ3NDEKTSV4RRFFQ69G5FAV"));
    CHECK(has(&c, "HTTP/1.1 403"));
    client_close(&c);
    dial(&m, &c, server_add_host(&m, "one", "web"));
    CHECK_INT(sessions_count(&m.state), 1);
    say(&c, "{\"type\":\"ping\"}");
    PASS_UNTIL(&m, client_has_ended(&c) || has(&c, "pong"));
    CHECK_INT(sessions_count(&m.state), 0);
    client_close(&c);
    server_close(&m);
}

TEST(a_restarted_agent_replaces_its_session_and_a_silent_one_loses_it)
{
    struct client first, second;
    struct server_world m;
    struct str host;

    server_open(&m);
    host = server_add_host(&m, "one", "web");
    greet(&m, &first, host, HELLO(SERVICE("web")));
    greet(&m, &second, host, HELLO(SERVICE("web")));
    CHECK(client_has_ended(&first));
    CHECK_INT(presence_away_ms(m.state.presences, host), -1);
    server_pass(&m, 46000);
    CHECK(client_has_ended(&second));
    server_pass(&m, PRESENCE_LOST_MS + 1000);
    CHECK_INT(presence_of(m.state.presences, host), PRESENCE_LAST_RESORT);
    client_close(&first);
    client_close(&second);
    server_close(&m);
}

/* Restart the writer's jobs, and return how long the agent of `host` then waits to hear that the
 * other hosts have its registration. */
static int64_t propagation_ms_after_start(struct server_world *m, struct client *c, struct str host)
{
    int64_t started_ms;

    server_pass(m, QUIET_MS);
    started_ms = loop_now_ms(m->state.loop);
    jobs_set_writer(&m->state.jobs, false);
    jobs_set_writer(&m->state.jobs, true);
    greet(m, c, host, HELLO(SERVICE("web")));
    acknowledge(m, c, 1);
    say(c, "{\"type\":\"propagation\",\"number\":1}");
    PASS_UNTIL(m, has(c, "\"type\":\"propagation\""));
    return loop_now_ms(m->state.loop) - started_ms;
}

TEST(after_a_start_an_absent_host_is_awaited_only_as_long_as_agents_need_to_reconnect)
{
    struct server_world m;
    struct client c;

    server_open(&m);
    server_add_host(&m, "absent", "db");
    CHECK_INT(propagation_ms_after_start(&m, &c, server_add_host(&m, "one", "web")) / 1000, 13);
    CHECK(has(&c, "\"away\":\"absent\""));
    CHECK(!sessions_await_host(&m.state));
    client_close(&c);
    server_close(&m);
}

TEST(after_a_start_an_ejected_host_is_not_awaited)
{
    struct server_world m;
    struct client c;

    server_open(&m);
    WORLD_OK(&m.w, ledger_eject(m.state.store, server_add_host(&m, "stolen", "db"), STR("stolen"),
                                &m.alice, &m.w.err));
    CHECK(propagation_ms_after_start(&m, &c, server_add_host(&m, "one", "web")) < QUIET_MS);
    CHECK(!has(&c, "\"late\"") && !has(&c, "\"away\""));
    client_close(&c);
    server_close(&m);
}

static void on_hello(void *arg, struct session *x, const struct node *hello)
{
    (void)hello;
    buf_printf(arg, "hello %s, ", session_host_name(x));
}

static void on_welcome(void *arg, struct session *x)
{
    buf_printf(arg, "welcome %s, ", session_host_name(x));
}

static void on_message(void *arg, struct str host_id, const struct node *msg)
{
    (void)host_id;
    buf_printf(arg, "zone %.*s, ", STR_ARG(node_text(msg, "zone")));
}

static void on_close(void *arg, struct str host_id)
{
    (void)host_id;
    buf_adds(arg, "closed");
}

TEST(a_handler_gets_the_events_of_a_session_and_messages_of_its_type_alone)
{
    struct buf events;
    struct session_handler h = {.type = MESSAGE_GOSSIP,
                                .on_message = on_message,
                                .on_hello = on_hello,
                                .on_welcome = on_welcome,
                                .on_close = on_close,
                                .arg = &events};
    struct server_world m;
    struct client c;

    buf_init(&events, 1000);
    server_open(&m);
    sessions_add_handler(&m.state, &h);
    greet(&m, &c, server_add_host(&m, "one", "web"), HELLO(""));
    say(&c, "{\"type\":\"of-a-later-release\",\"zone\":\"a\"}");
    say(&c, "{\"type\":\"gossip\",\"zone\":\"b\"}");
    ping(&m, &c);
    client_close(&c);
    PASS_UNTIL(&m, sessions_count(&m.state) == 0);
    CHECK_STR(buf_str(&events), "hello one, welcome one, zone b, closed");
    server_close(&m);
    buf_done(&events);
}

static bool warns_of_old_agent(struct server_world *m, const char *yaml)
{
    server_apply(m, yaml);
    for (const struct finding *f = m->change.findings.first; f; f = f->next) {
        if (text_has(f->detail, "before 0.4.0, such as old,"))
            return true;
    }
    return false;
}

#define LIMIT_WITH(more)                                                                           \
    "apiVersion: weft/v1\nkind: RateLimit\nmetadata: {name: l}\n"                                  \
    "spec: {limits: [{name: all, requests: 2" more "}]}\n"
#define BUDGET_WITH(more)                                                                          \
    "apiVersion: networking.istio.io/v1\nkind: DestinationRule\nmetadata: {name: d}\n"             \
    "spec: {host: web, trafficPolicy: {retryBudget: {percent: 30" more "}}}\n"

static bool status_has(struct server_world *m, const char *text)
{
    return text_has(server_get(m, SENDER_ROOT, "/v1/status").text, text);
}

TEST(an_agent_before_release_0_8_0_keeps_its_session_and_is_a_problem)
{
    struct server_world m;
    struct client current, old;

    server_open(&m);
    greet(&m, &current, server_add_host(&m, "current", "web"),
          "{\"type\":\"hello\",\"version\":\"0.8.0\",\"addressIsSet\":false,\"services\":[]}");
    CHECK(!status_has(&m, "old-release"));
    greet(&m, &old, server_add_host(&m, "old", "web"),
          "{\"type\":\"hello\",\"version\":\"0.7.0\",\"addressIsSet\":false,\"services\":[]}");
    CHECK(status_has(&m, "old-release") && status_has(&m, "the host old has version 0.7.0"));
    CHECK_INT(sessions_count(&m.state), 2);
    client_close(&old);
    PASS_UNTIL(&m, !status_has(&m, "old-release"));
    client_close(&current);
    server_close(&m);
}

TEST(a_document_that_an_old_agent_cannot_follow_gets_a_warning)
{
    struct server_world m;
    struct client current, old;

    server_open(&m);
    greet(&m, &current, server_add_host(&m, "current", "web"), HELLO(""));
    CHECK(!warns_of_old_agent(&m, LIMIT_WITH(", scope: service")));
    greet(&m, &old, server_add_host(&m, "old", "web"),
          "{\"type\":\"hello\",\"version\":\"0.3.0\",\"addressIsSet\":false,\"services\":[]}");
    CHECK(warns_of_old_agent(&m, LIMIT_WITH(", scope: service")));
    CHECK(warns_of_old_agent(&m, LIMIT_WITH(", key: {claim: sub}")));
    CHECK(warns_of_old_agent(&m, LIMIT_WITH(", pathPrefix: /a")));
    CHECK(warns_of_old_agent(&m, BUDGET_WITH(", budgetInterval: 5s")));
    CHECK(!warns_of_old_agent(&m, BUDGET_WITH("")));
    CHECK(!warns_of_old_agent(&m, LIMIT_WITH(", scope: workload"))); /* a default is not sent */
    CHECK(!warns_of_old_agent(&m, LIMIT_WITH("")));
    client_close(&current);
    client_close(&old);
    server_close(&m);
}

/* ---- the hold ---- */

static struct str member_of(struct server_world *m, struct client *c, const char *name)
{
    struct str rest = client_read(c), value;
    size_t at;

    CHECK(str_find(rest, arena_printf(&m->w.arena, "\"%s\":\"", name), &at));
    rest = str_sub(rest, at + strlen(name) + 4, rest.n);
    CHECK(str_cut(&rest, '"', &value));
    return arena_str(&m->w.arena, value);
}

static void say_hello(struct server_world *m, struct client *c, struct str host, struct str members)
{
    dial(m, c, host);
    say(c, arena_printf(&m->w.arena, "{\"type\":\"hello\",\"version\":\"1\",\"services\":[],%.*s}",
                        STR_ARG(members))
               .p);
    PASS_UNTIL(m, has(c, "\"type\":\"welcome\""));
}

TEST(what_a_host_cannot_prove_holds_back_the_rules_until_one_agreement)
{
    static const struct {
        const char *before, *after; /* the members of the hello, around the server's epoch */
        bool holds;
    } rows[] = {
        {"\"stamp\":\"x/0/0\",\"epoch\":\"", "\"", false},
        {"\"stamp\":\"x/y\",\"epoch\":\"", "\"", false},
        {"\"revision\":9,\"epoch\":\"other", "\"", false}, /* it has joined another mesh */
        {"\"revision\":9,\"epoch\":\"", "\"", true},
        {"\"stamp\":\"x/9/5\",\"epoch\":\"", "\"", true},
        {"\"stamp\":\"x/1/5\",\"epoch\":\"", "\"", true}, /* the number alone is known */
        {"\"stamp\":\"x/9/5/7/ab/00\",\"epoch\":\"", "\"", true},
        {"\"storeSeq\":99999,\"epoch\":\"", "\"", true},
        {"\"epoch\":\"later\",\"left\":\"a,", ",\"", true},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct server_world m;
        struct client c, joiner;
        struct str host, members;

        server_open(&m);
        server_apply(&m, LIMIT_WITH(""));
        host = server_add_host(&m, "one", "web");
        members = arena_printf(&m.w.arena, "%s%s%s", rows[i].before, store_epoch(m.state.store),
                               rows[i].after);
        say_hello(&m, &c, host, members);
        say_hello(&m, &joiner, server_add_host(&m, "new", "db"), STR("\"epoch\":\"\""));
        server_pass(&m, QUIET_MS);
        CHECK_INT(has(&c, "\"diverged\":true"), rows[i].holds);
        CHECK_INT(has(&joiner, "\"type\":\"commit\""), !rows[i].holds);
        client_close(&c);
        client_close(&joiner);

        CHECK_INT(hold_agree(&m.state, NULL, &m.w.err), 0);
        server_pass(&m, QUIET_MS);
        say_hello(&m, &c, host, members);
        CHECK(!hold_is_on(&m.state));
        CHECK_INT(has(&c, "\"agreed\":true"), rows[i].holds);
        client_close(&c);
        server_close(&m);
    }
}

/* As after a move back from etcd. */
static void go_on_alone(struct server_world *m)
{
    CHECK_INT(replica_enter(m->state.store, STR("etcd"), STR("1"), &m->w.err), 0);
    CHECK_INT(replica_leave(m->state.store, &m->w.err), 0);
}

static bool holds_for(struct server_world *m, struct str host, int64_t etcd_seq)
{
    struct client c;

    say_hello(m, &c, host,
              arena_printf(&m->w.arena, "\"storeSeq\":%lld,\"epoch\":\"%s\"", (long long)etcd_seq,
                           store_epoch(m->state.store)));
    server_pass(m, QUIET_MS);
    client_close(&c);
    server_pass(m, QUIET_MS);
    return hold_is_on(&m->state);
}

TEST(a_file_from_before_the_move_to_etcd_does_not_catch_up_by_its_own_writes)
{
    struct server_world m;
    struct str host;
    int64_t seq;

    server_open(&m);
    host = server_add_host(&m, "one", "web");
    go_on_alone(&m);
    seq = store_seq(m.state.store);
    CHECK(!holds_for(&m, host, seq));
    (void)server_add_host(&m, "two", "db");
    CHECK(store_seq(m.state.store) > seq);
    CHECK(holds_for(&m, host, seq + 1));
    CHECK(holds_for(&m, host, seq + 1));
    server_close(&m);
}

TEST(an_agent_gets_the_stamp_of_a_revision_that_does_not_concern_it)
{
    struct server_world m;
    struct client c;

    server_open(&m);
    greet(&m, &c, server_add_host(&m, "one", "web"), HELLO(""));
    say(&c, "{\"type\":\"ack\",\"seq\":1}");
    ping(&m, &c);
    buf_clear(&c.in);
    server_apply(&m, LIMIT_WITH(""));
    server_pass(&m, QUIET_MS);
    CHECK(has(&c, "\"type\":\"pong\",\"revision\":1") && !has(&c, "commit"));
    CHECK(text_has(member_of(&m, &c, "stamp"), str_cstr(session_head_digest(&m.state))));
    client_close(&c);
    server_close(&m);
}
