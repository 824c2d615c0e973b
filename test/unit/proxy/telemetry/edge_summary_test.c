/* Sums of records by caller and service, when the recorder has overwritten some of them. */
#include "test/test.h"

#include "mesh/base/buf.h"
#include "mesh/base/clock.h"
#include "mesh/base/mem.h"
#include "mesh/format/json.h"
#include "proxy/telemetry/edge_summary.h"
#include "proxy/telemetry/metrics.h"

struct rig {
    struct recorder recorder;
    struct metrics metrics;
    struct arena arena;
};

static struct rig *rig_new(void)
{
    struct rig *r = MEM_NEW(struct rig);

    recorder_init(&r->recorder);
    metrics_init(&r->metrics);
    arena_init(&r->arena);
    return r;
}

static void rig_free(struct rig *r)
{
    recorder_done(&r->recorder);
    metrics_done(&r->metrics);
    arena_done(&r->arena);
    mem_free(r);
}

static void call(struct rig *r, int64_t started_wall_ms, enum outcome outcome)
{
    struct connection_info connection = {.kind = LISTENER_OUTBOUND};
    struct stream request = {.in_head = {.method = STR("GET"), .path = STR("/")}};
    struct cluster cluster = {.service_fqdn = STR("shop")};
    struct listener listener = {.workload = STR("web")};
    const struct stream_info s = {.client = &connection,
                                  .listener = &listener,
                                  .stream = &request,
                                  .cluster = &cluster,
                                  .grpc_status = -1,
                                  .outcome = outcome,
                                  .started_wall_ms = started_wall_ms};

    recorder_add(&r->recorder, &s);
}

/* The sum of a member over all rows; the first row goes to `first`. */
static uint64_t total(struct rig *r, bool has_after, const char *member, const struct node **first)
{
    const struct record_query q = {.is_summary = true, .wants_edges = true, .has_after = has_after};
    struct recorder *recorder = &r->recorder;
    struct metrics *table = &r->metrics;
    struct node *root = NULL;
    uint64_t sum = 0, value;
    struct buf text;
    struct err err;

    buf_init(&text, 1u << 20);
    edge_summary_run(&q, &recorder, &table, 1, &text);
    CHECK_INT(json_read(arena_str(&r->arena, buf_str(&text)), &r->arena, &root, &err), 0);
    buf_done(&text);
    root = node_get(root, STR("services"));
    CHECK(root && root->first);
    *first = root->first;
    for (const struct node *n = root->first; n; n = n->next)
        sum += str_uint(node_text(n, member), 0, UINT64_MAX, &value) ? value : 0;
    return sum;
}

TEST(overwritten_records_are_estimated_after_a_cursor_and_shorten_the_span_without)
{
    static const enum outcome outcomes[] = {OUTCOME_ANSWERED, OUTCOME_ANSWERED,
                                            OUTCOME_CONNECT_FAILED, OUTCOME_RATE_LIMITED};
    struct rig *r = rig_new();
    int64_t at_ms = clock_wall_ms() - 100000;
    const struct node *row;
    uint64_t span;

    for (size_t i = 0; i < (size_t)3 * RECORDS_KEPT; i++)
        call(r, at_ms, outcomes[i % COUNT(outcomes)]);
    CHECK_INT(total(r, true, "requests", &row), 3 * RECORDS_KEPT);
    CHECK_INT(total(r, true, "failed", &row), 3 * RECORDS_KEPT / 4);
    CHECK_INT(total(r, true, "refused", &row), 3 * RECORDS_KEPT / 4);
    CHECK_INT(total(r, true, "plaintext", &row), 3 * RECORDS_KEPT / 2);
    CHECK(node_is_true(row, "estimated"));
    CHECK_INT(total(r, true, "records", &row), RECORDS_KEPT);
    CHECK_INT(total(r, false, "requests", &row), RECORDS_KEPT);
    CHECK(str_uint(node_text(row, "span"), 100, EDGE_SPAN_S - 1, &span));
    rig_free(r);
}

TEST(rows_say_which_calls_the_other_end_counts_differently)
{
    struct connection_info in = {.kind = LISTENER_INBOUND}, out = {.kind = LISTENER_OUTBOUND};
    struct stream request = {.in_head = {.method = STR("GET"), .path = STR("/")}};
    struct stream_info calls[] = {
        {.client = &in, .outcome = OUTCOME_ACCESS_DENIED},
        {.client = &in, .outcome = OUTCOME_AUTHORIZER_FAILED, .stream = &request, .status = 503},
        {.client = &in, .outcome = OUTCOME_ACCESS_DENIED, .stream = &request, .status = 403},
        {.client = &in, .outcome = OUTCOME_TUNNEL_DONE, .tries = 2},
        {.client = &out, .outcome = OUTCOME_ANSWERED, .stream = &request, .tries = 4},
    };
    struct rig *r = rig_new();
    const struct node *row;

    for (size_t i = 0; i < COUNT(calls); i++) {
        calls[i].started_wall_ms = clock_wall_ms();
        recorder_add(&r->recorder, &calls[i]);
    }
    CHECK_INT(total(r, false, "refused", &row), 3);
    CHECK_INT(total(r, false, "broken", &row), 2);
    CHECK_INT(total(r, false, "retries", &row), 3);
    rig_free(r);
}

TEST(a_quiet_agent_knows_the_whole_hour_and_no_more)
{
    struct rig *r = rig_new();
    const struct node *row;

    call(r, clock_wall_ms() - 3700000, OUTCOME_ANSWERED);
    call(r, clock_wall_ms() - 1800000, OUTCOME_ANSWERED);
    CHECK_INT(total(r, false, "requests", &row), 1);
    CHECK_STR(node_text(row, "span"), "3600");
    CHECK_STR(node_text(row, "caller"), "web");
    CHECK(!node_is_true(row, "estimated"));
    rig_free(r);
}
