/* The counts of calls, from the recorders through the journal to the answer of a query. */
#include "test/test.h"

#include <pthread.h>

#include "mesh/base/mem.h"
#include "mesh/format/json.h"
#include "proxy/telemetry/calls/call_journal.h"
#include "proxy/telemetry/calls/call_summary.h"
#include "proxy/telemetry/calls/call_verdict.h"
#include "proxy/telemetry/metrics/metrics.h"

#define EDGES "\"summary\":true,\"edges\":true"

struct rig {
    struct recorder recorder;
    struct metrics metrics;
    struct call_journal *journal;
    struct arena arena;
    int64_t now_ms;
};

static void restart(struct rig *r)
{
    struct recorder *recorder = &r->recorder;

    call_journal_free(r->journal);
    r->journal = call_journal_new(&recorder, 1, r->now_ms);
}

static struct rig *rig_new(void)
{
    struct rig *r = MEM_NEW(struct rig);

    recorder_init(&r->recorder);
    metrics_init(&r->metrics);
    arena_init(&r->arena);
    r->now_ms = 1000;
    restart(r);
    return r;
}

static void rig_free(struct rig *r)
{
    call_journal_free(r->journal);
    recorder_done(&r->recorder);
    metrics_done(&r->metrics);
    arena_done(&r->arena);
    mem_free(r);
}

struct call {
    struct connection_info connection;
    struct stream request;
    struct cluster cluster;
    struct listener listener;
    struct stream_info s;
};

static struct stream_info *prepare(struct call *c, struct str service, enum outcome outcome,
                                   unsigned status)
{
    *c = (struct call){.connection = {.kind = LISTENER_OUTBOUND},
                       .request = {.in_head = {.method = STR("GET"), .path = STR("/")}},
                       .cluster = {.service_fqdn = service},
                       .listener = {.workload = STR("web")}};
    c->s = (struct stream_info){.client = &c->connection,
                                .listener = &c->listener,
                                .stream = &c->request,
                                .cluster = &c->cluster,
                                .grpc_status = -1,
                                .status = status,
                                .outcome = outcome};
    return &c->s;
}

static void call(struct rig *r, struct str service, enum outcome outcome, unsigned status)
{
    struct call c;

    recorder_add(&r->recorder, prepare(&c, service, outcome, status));
}

/* `before` is an earlier answer, or NULL. */
static const struct node *ask(struct rig *r, const char *members, const struct node *before)
{
    struct str after =
        before ? arena_printf(&r->arena, ",\"after\":\"%.*s\"", STR_ARG(node_text(before, "next")))
               : STR("");
    struct metrics *table = &r->metrics;
    struct node *root = NULL;
    struct record_query q;
    struct buf text;
    struct err err;

    CHECK_INT(json_read(arena_printf(&r->arena, "{%s%.*s}", members, STR_ARG(after)), &r->arena,
                        &root, &err),
              0);
    CHECK_INT(record_query_read(root, &q, &err), 0);
    buf_init(&text, SIZE_MAX);
    call_summary_run(&q, r->journal, &table, (struct summary_time){r->now_ms, r->now_ms + 5000},
                     &text);
    CHECK_INT(json_read(arena_str(&r->arena, buf_str(&text)), &r->arena, &root, &err), 0);
    buf_done(&text);
    return root;
}

static uint64_t total(const struct node *answer, const char *member)
{
    uint64_t sum = 0, value;

    for (const struct node *n = node_get(answer, STR("services"))->first; n; n = n->next)
        sum += str_uint(node_text(n, member), 0, UINT64_MAX, &value) ? value : 0;
    return sum;
}

TEST(each_way_to_end_has_one_result)
{
    static const struct {
        enum outcome outcome;
        unsigned status;
        int grpc_status;
        const char *member; /* NULL: served */
    } rows[] = {
        {OUTCOME_ANSWERED, 200, -1, NULL},           {OUTCOME_ANSWERED, 404, -1, "clientErrors"},
        {OUTCOME_ANSWERED, 500, -1, "failed"},       {OUTCOME_ANSWERED, 200, 5, "clientErrors"},
        {OUTCOME_ANSWERED, 200, 14, "failed"},       {OUTCOME_UPSTREAM_CUT, 200, -1, "failed"},
        {OUTCOME_CLIENT_GONE, 0, -1, "failed"},      {OUTCOME_CLIENT_GONE, 200, -1, NULL},
        {OUTCOME_IDLE_TIMEOUT, 0, -1, "failed"},     {OUTCOME_RATE_LIMITED, 429, -1, "refused"},
        {OUTCOME_ACCESS_DENIED, 403, -1, "refused"}, {OUTCOME_FIREWALL_REFUSED, 403, -1, "refused"},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct rig *r = rig_new();
        const struct node *a;
        struct call c;

        prepare(&c, STR("shop"), rows[i].outcome, rows[i].status)->is_grpc =
            rows[i].grpc_status >= 0;
        c.s.grpc_status = rows[i].grpc_status;
        recorder_add(&r->recorder, &c.s);
        a = ask(r, EDGES, NULL);
        CHECK_INT(total(a, "failed") + total(a, "refused") + total(a, "clientErrors"),
                  rows[i].member != NULL);
        CHECK_INT(total(a, rows[i].member ? rows[i].member : "requests"), 1);
        rig_free(r);
    }
}

TEST(a_client_that_leaves_has_failed_only_if_it_has_waited_in_a_stall)
{
    static const struct {
        bool is_tcp;
        int64_t stalled_ms;
        unsigned failed;
    } rows[] = {{false, 0, 0}, {false, 4900, 0}, {false, 2000, 1}, {true, 0, 0}, {true, 2000, 1}};

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct rig *r = rig_new();
        const struct node *a;
        struct call c;

        prepare(&c, STR("shop"), OUTCOME_CLIENT_GONE, 200)->ended_ms = 5000;
        c.s.stalled_ms = rows[i].stalled_ms;
        if (rows[i].is_tcp) {
            c.s.stream = NULL;
            c.s.outcome = OUTCOME_TUNNEL_DONE;
        }
        recorder_add(&r->recorder, &c.s);
        a = ask(r, EDGES, NULL);
        CHECK_INT(total(a, "failed"), rows[i].failed);
        CHECK(!rows[i].failed || node_text(node_get(a, STR("services"))->first, "cause").n > 0);
        if (rows[i].failed && !rows[i].is_tcp)
            CHECK_STR(node_text(node_get(a, STR("services"))->first, "outcome"), "CLIENT_GONE");
        rig_free(r);
    }
}

TEST(an_incomplete_request_counts_only_if_the_endpoint_has_held_it_up)
{
    static const struct {
        bool has_ended, expects, is_grpc;
        size_t waiting, received, failed;
    } rows[] = {
        {0},
        {.received = 9},
        {.expects = true, .received = 9},
        {.has_ended = true, .received = 9, .failed = 1},
        {.waiting = 1, .received = 9, .failed = 1},
        {.expects = true, .failed = 1},
        {.is_grpc = true, .received = 9, .failed = 1},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct call_counts counts = {0};
        struct record one;
        struct call c;

        prepare(&c, STR("shop"), OUTCOME_CLIENT_GONE, 0)->is_grpc = rows[i].is_grpc;
        c.request.in_head.framing = HTTP_BODY_LENGTH;
        c.request.in_head.expect_continue = rows[i].expects;
        c.request.in_ended = rows[i].has_ended;
        c.request.in.n = rows[i].waiting;
        c.request.in_body_bytes = rows[i].received;
        (void)record_fill(&one, RECORD_ROOM, &c.s);
        call_table_count(counts.n, &one);
        CHECK_INT(counts.n[COUNTER_FAILED], rows[i].failed);
        CHECK_INT(counts.n[COUNTER_CALLS], rows[i].failed);
    }
}

TEST(the_time_of_an_upload_is_no_latency)
{
    struct call_counts counts = {0};
    struct record one;
    struct call c;

    prepare(&c, STR("shop"), OUTCOME_ANSWERED, 200)->started_ms = 1000;
    c.request.in_body_bytes = 9;
    c.request.in_ended_ms = 46000;
    c.s.ended_ms = 46006;
    (void)record_fill(&one, RECORD_ROOM, &c.s);
    call_table_count(counts.n, &one);
    CHECK_INT(one.duration_ms, 45006);
    CHECK_INT(counts.n[COUNTER_SUM_MS], 6);
}

TEST(the_lifetime_of_a_stream_is_no_latency)
{
    struct rig *r = rig_new();
    const struct node *a;
    struct call c;

    prepare(&c, STR("shop"), OUTCOME_ANSWERED, 200)->started_ms = 1;
    c.s.ended_ms = 8;
    recorder_add(&r->recorder, &c.s);
    c.s.ended_ms = 15000;
    c.s.is_stream = true;
    recorder_add(&r->recorder, &c.s);
    a = ask(r, EDGES, NULL);
    CHECK_INT(total(a, "requests"), 2);
    CHECK_INT(total(a, "sumMs"), 7);
    rig_free(r);
}

static bool stands_out(struct rig *r)
{
    struct buf text;
    struct json_writer w = json_writer(&text);
    struct map expected;
    size_t at;
    bool has_finding;

    map_init(&expected);
    buf_init(&text, SIZE_MAX);
    json_object(&w, NULL);
    call_verdict_write(r->journal, &expected, r->now_ms, &w);
    has_finding = str_find(buf_str(&text), STR("remedy"), &at);
    buf_done(&text);
    map_done(&expected);
    return has_finding;
}

TEST(a_gateway_is_not_ok_if_nearly_all_its_requests_have_no_route)
{
    struct rig *r = rig_new();
    struct call c;

    prepare(&c, STR_NONE, OUTCOME_NO_ROUTE, 404);
    c.connection.kind = LISTENER_GATEWAY;
    for (unsigned i = 0; i < 30; i++)
        recorder_add(&r->recorder, &c.s);
    CHECK(stands_out(r));
    for (unsigned i = 0; i < 10; i++)
        call(r, STR("shop"), OUTCOME_ANSWERED, 200);
    CHECK(!stands_out(r));
    rig_free(r);
}

TEST(clients_that_leave_at_once_count_only_while_no_call_is_served)
{
    struct rig *r = rig_new();

    for (unsigned i = 0; i < 10; i++)
        call(r, STR("shop"), OUTCOME_CLIENT_GONE, 0);
    CHECK(stands_out(r));
    call(r, STR("shop"), OUTCOME_ANSWERED, 200);
    CHECK(!stands_out(r));
    rig_free(r);
}

TEST(a_few_failures_among_many_calls_are_counted_and_kept)
{
    struct rig *r = rig_new();
    struct recorder *recorder = &r->recorder;
    struct buf text;
    size_t at;

    for (size_t i = 0; i < 5; i++)
        call(r, STR("rare"), OUTCOME_NO_ENDPOINT, 503);
    for (size_t i = 0; i < (size_t)3 * RECORDS_KEPT; i++)
        call(r, STR("shop"), OUTCOME_ANSWERED, i % 2 ? 200 : 500);
    CHECK_INT(total(ask(r, EDGES, NULL), "requests"), 3 * RECORDS_KEPT + 5);
    CHECK_INT(total(ask(r, "\"summary\":true,\"service\":\"rare\"", NULL), "failed"), 5);
    CHECK_INT(total(ask(r, "\"summary\":true,\"status\":500", NULL), "requests"),
              3 * RECORDS_KEPT / 2);
    CHECK_INT(total(ask(r, EDGES ",\"method\":\"GET\"", NULL), "requests"), RECORDS_KEPT);
    buf_init(&text, SIZE_MAX);
    record_query_run(
        &(struct record_query){.only_failed = true, .service = STR("rare"), .limit = 9}, &recorder,
        1, true, &text);
    CHECK(str_find(buf_str(&text), STR("the service has no instance"), &at));
    buf_done(&text);
    rig_free(r);
}

static void *make_calls(void *arg)
{
    for (size_t i = 0; i < 20000; i++)
        call(arg, STR("shop"), OUTCOME_ANSWERED, 200);
    return NULL;
}

TEST(each_reader_gets_each_call_once_while_a_worker_counts)
{
    struct rig *r = rig_new();
    const struct node *answers[2] = {NULL, NULL};
    uint64_t sums[2] = {0, 0};
    pthread_t worker;

    CHECK_INT(pthread_create(&worker, NULL, make_calls, r), 0);
    for (size_t i = 0; i < 402; i++) {
        size_t reader = i < 400 ? i % 7 == 0 : i % 2;

        if (i == 400)
            CHECK_INT(pthread_join(worker, NULL), 0);
        r->now_ms += 1000;
        answers[reader] = ask(r, EDGES, answers[reader]);
        sums[reader] += total(answers[reader], "requests");
        CHECK_INT(total(answers[reader], "gapFromMs"), 0);
    }
    CHECK_INT(sums[0], 20000);
    CHECK_INT(sums[1], 20000);
    rig_free(r);
}

TEST(too_many_keys_lose_their_names_but_no_count)
{
    struct rig *r = rig_new();
    const struct node *a;

    for (unsigned i = 0; i < 3 * CALL_KEYS_MAX; i++)
        call(r, arena_printf(&r->arena, "s%u", i), OUTCOME_ANSWERED, i % 3 ? 200 : 503);
    a = ask(r, EDGES, NULL);
    CHECK_INT(total(a, "requests"), 3 * CALL_KEYS_MAX);
    CHECK_INT(total(a, "failed"), CALL_KEYS_MAX);
    CHECK(node_get(a, STR("services"))->count <= CALL_KEYS_MAX + 2);
    CHECK(r->journal->metrics.series.by_text.count <= CALL_SERIES_MAX + 1);
    rig_free(r);
}

TEST(a_reader_that_was_away_catches_up_in_several_answers)
{
    struct rig *r = rig_new();
    const struct node *a = ask(r, EDGES, NULL);
    uint64_t sum = 0;
    unsigned answers = 0;

    for (unsigned i = 0; i < 100; i++) {
        call(r, STR("shop"), OUTCOME_ANSWERED, 200);
        call_journal_collect(r->journal, r->now_ms += JOURNAL_PERIOD_MS);
    }
    for (; sum < 100 && answers < 100; answers++) {
        a = ask(r, EDGES ",\"limit\":1", a);
        sum += total(a, "requests");
    }
    CHECK_INT(sum, 100);
    CHECK(answers > 10 && answers < 20);
    rig_free(r);
}

TEST(what_is_lost_is_reported_as_a_gap)
{
    struct rig *r = rig_new();
    const struct node *first = ask(r, EDGES, NULL), *a;

    call(r, STR("shop"), OUTCOME_ANSWERED, 200);
    call_journal_collect(r->journal, r->now_ms += 3000);
    r->now_ms += JOURNAL_MS;
    a = ask(r, EDGES, first);
    CHECK_INT(total(a, "requests"), 0);
    CHECK_INT(total(a, "gapFromMs"), JOURNAL_MS + 3000);
    CHECK_INT(total(a, "gapToMs"), JOURNAL_MS);
    CHECK_INT(r->journal->keys.by_text.count, 0);
    r->now_ms += 4000;
    restart(r);
    CHECK_INT(total(ask(r, EDGES, a), "gapFromMs"), 4000);
    rig_free(r);
}

TEST(all_waiting_calls_and_retried_tries_are_counted)
{
    struct rig *r = rig_new();
    const struct node *a;
    struct call c;

    recorder_add_retried(&r->recorder, prepare(&c, STR("shop"), OUTCOME_ANSWERED, 503));
    prepare(&c, STR("shop"), OUTCOME_NONE, 0)->started_ms = 1;
    c.request.in_ended = true;
    recorder_begin_scan(&r->recorder);
    for (unsigned i = 0; i < 3 * WAITING_KEPT; i++) {
        c.s.ended_ms = i < 7 ? 1 + CALL_STUCK_MS : RECORDER_WAIT_MS;
        (void)recorder_add_open(&r->recorder, &c.s); /* most get no record */
    }
    recorder_end_scan(&r->recorder);
    (void)ask(r, "\"summary\":true", NULL);
    a = ask(r, "\"summary\":true", NULL);
    CHECK_INT(total(a, "waiting"), 3 * WAITING_KEPT);
    CHECK_INT(total(a, "stuck"), 7);
    CHECK_INT(total(a, "retried"), 1);
    CHECK_INT(total(a, "requests"), 0);
    recorder_begin_scan(&r->recorder);
    c.s.ended_ms = 90000;
    CHECK(recorder_add_open(&r->recorder, &c.s));
    recorder_end_scan(&r->recorder);
    CHECK_INT(total(ask(r, EDGES, ask(r, EDGES, NULL)), "waitedMs"), 2 * 80000); /* past, current */
    recorder_begin_scan(&r->recorder);
    recorder_end_scan(&r->recorder);
    CHECK_INT(total(ask(r, "\"summary\":true", NULL), "waiting"), 0);
    rig_free(r);
}

TEST(the_waiting_calls_of_one_service_leave_room_for_that_of_another)
{
    struct rig *r = rig_new();
    struct call c;

    recorder_begin_scan(&r->recorder);
    for (unsigned i = 0; i < 3 * WAITING_KEPT; i++)
        CHECK_INT(recorder_add_open(&r->recorder, prepare(&c, STR("chat"), OUTCOME_NONE, 0)),
                  i < WAITING_KEPT);
    CHECK(recorder_add_open(&r->recorder, prepare(&c, STR("shop"), OUTCOME_NONE, 0)));
    recorder_end_scan(&r->recorder);
    rig_free(r);
}

TEST(rows_say_which_calls_the_other_end_counts_differently)
{
    struct connection_info in = {.kind = LISTENER_INBOUND}, out = {.kind = LISTENER_OUTBOUND};
    struct stream request = {.in_head = {.method = STR("GET"), .path = STR("/")}};
    const struct stream_info calls[] = {
        {.client = &in, .outcome = OUTCOME_ACCESS_DENIED},
        {.client = &in, .outcome = OUTCOME_AUTHORIZER_FAILED, .stream = &request, .status = 503},
        {.client = &in, .outcome = OUTCOME_ACCESS_DENIED, .stream = &request, .status = 403},
        {.client = &in, .outcome = OUTCOME_TUNNEL_DONE, .tries = 2},
        {.client = &out, .outcome = OUTCOME_ANSWERED, .stream = &request, .tries = 4},
    };
    struct rig *r = rig_new();
    const struct node *a;

    for (size_t i = 0; i < COUNT(calls); i++)
        recorder_add(&r->recorder, &calls[i]);
    a = ask(r, EDGES, NULL);
    CHECK_INT(total(a, "refused"), 3);
    CHECK_INT(total(a, "broken"), 2);
    CHECK_INT(total(a, "retries"), 4);
    rig_free(r);
}

TEST(a_connection_is_counted_with_its_duration_and_bytes)
{
    struct rig *r = rig_new();
    const struct node *answer;
    struct call c;
    struct stream_info *s = prepare(&c, STR("db"), OUTCOME_TUNNEL_DONE, 0);

    s->stream = NULL;
    s->started_ms = 100;
    s->ended_ms = 350;
    s->bytes_received = 40;
    s->bytes_sent = 900;
    recorder_add(&r->recorder, s);
    recorder_add(&r->recorder, s);
    call(r, STR("shop"), OUTCOME_ANSWERED, 200);
    answer = ask(r, EDGES, NULL);
    CHECK_INT(total(answer, "connections"), 2);
    CHECK_INT(total(answer, "connectionMs"), 500);
    CHECK_INT(total(answer, "bytesReceived"), 80);
    CHECK_INT(total(answer, "bytesSent"), 1800);
    CHECK_INT(total(answer, "sumMs"), 0);
    rig_free(r);
}

TEST(an_outside_destination_has_the_name_that_the_client_asked_for)
{
    struct rig *r = rig_new();
    struct call c;
    struct stream_info *s = prepare(&c, STR("unknown"), OUTCOME_CONNECT_FAILED, 503);

    c.request.in_head.authority = STR("api.test");
    recorder_add(&r->recorder, s);
    s->stream = NULL;
    c.connection.sni = STR("tls.test");
    recorder_add(&r->recorder, s);
    c.connection.sni = STR_NONE;
    CHECK(addr_parse(STR("192.0.2.1:25"), &c.connection.original));
    recorder_add(&r->recorder, s);
    CHECK_INT(total(ask(r, EDGES ",\"service\":\"api.test\"", NULL), "failed"), 1);
    CHECK_INT(total(ask(r, EDGES ",\"service\":\"tls.test\"", NULL), "failed"), 1);
    CHECK_INT(total(ask(r, EDGES ",\"service\":\"192.0.2.1\"", NULL), "failed"), 1);
    rig_free(r);
}
