#include "cmd/agent/link/requests.h"

#include "cmd/agent/link/host_facts.h"
#include "cmd/agent/link/host_items.h"
#include "cmd/agent/state/state.h"
#include "mesh/base/limits.h"
#include "mesh/catalog/message.h"
#include "mesh/format/json.h"
#include "proxy/proxy.h"
#include "proxy/telemetry/calls/call_summary.h"
#include "proxy/upstream/health/avoided.h"

static void respond_json(struct serve_request *r, struct buf *b)
{
    buf_addc(b, '\n');
    serve_answer(r, 200, "application/json", buf_str(b));
}

static void write_result(struct agent_state *a, const struct record_query *q, bool with_paths,
                         struct buf *out)
{
    struct recorder *recorders[LIMIT_WORKERS];
    size_t count = proxy_recorders(a->proxy, recorders);
    struct metrics *tables[LIMIT_WORKERS];

    (void)proxy_metric_tables(a->proxy, tables); /* as many as recorders */
    if (q->wants_avoided)
        avoided_print(proxy_cluster_table(a->proxy), a->snapshot, q, loop_now_ms(a->loop),
                      loop_wall_ms(a->loop), out);
    else if (q->wants_trials || q->wants_outside)
        host_items_write(a, q, out);
    else if (q->wants_paths)
        record_query_paths(q, recorders, with_paths ? count : 0, loop_wall_ms(a->loop), out);
    else if (q->is_summary)
        call_summary_run(q, proxy_journal(a->proxy), tables,
                         (struct summary_time){loop_now_ms(a->loop), loop_wall_ms(a->loop)}, out);
    else
        record_query_run(q, recorders, count, with_paths, out);
    if (q->is_summary ? q->wants_edges : q->wants_kinds)
        host_items_add_older(a, q, out);
}

void requests_page(struct agent_state *a, struct serve_request *r)
{
    struct record_query query;
    struct node *query_json = NULL;
    struct arena arena;
    struct err err;
    struct buf b;

    arena_init(&arena);
    buf_init(&b, LIMIT_APPLY_BYTES);
    if ((r->body.n > 0 && json_read(r->body, &arena, &query_json, &err)) ||
        record_query_read(query_json, &query, &err)) {
        serve_answer(r, 400, "text/plain", str_from(err.text));
    } else if (record_query_reveals_paths(&query) && r->uid < 0) {
        serve_answer(r, 403, "text/plain", STR("a search by path needs the agent's socket\n"));
    } else {
        write_result(a, &query, r->uid >= 0, &b);
        respond_json(r, &b);
    }
    buf_done(&b);
    arena_done(&arena);
}

void requests_failures_page(struct agent_state *a, struct serve_request *r)
{
    struct recorder *recorders[LIMIT_WORKERS];
    size_t count = proxy_recorders(a->proxy, recorders);
    struct buf b;

    buf_init(&b, LIMIT_APPLY_BYTES);
    record_query_failures(recorders, count, r->uid >= 0, &b);
    respond_json(r, &b);
    buf_done(&b);
}

void requests_answer(struct agent_state *a, const struct node *msg, bool has_earlier_calls,
                     struct buf *out)
{
    struct json_writer w = message_begin(out, MESSAGE_REQUESTS);
    struct record_query query;
    uint64_t number = 0;
    struct buf result;
    struct err err;

    if (!str_uint(node_text(msg, "number"), 0, UINT64_MAX, &number))
        number = 0; /* no query has this number */
    json_uint(&w, "number", number);
    json_int(&w, "clockMs", loop_wall_ms(a->loop));
    buf_init(&result, LIMIT_SYNC_FRAME_BYTES);
    if (record_query_read(node_get(msg, STR("query")), &query, &err)) {
        json_cstr(&w, "error", err.text);
    } else {
        write_result(a, &query, node_is_true(msg, "paths"), &result);
        out->failed |= result.failed;
        json_raw(&w, "answer", buf_str(&result));
        json_flag(&w, "partial", query.wants_kinds && has_earlier_calls);
        if (query.wants_edges)
            host_facts_write(&a->self, &w);
    }
    json_end(&w);
    buf_done(&result);
}
