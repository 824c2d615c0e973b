/* What agents know of the traffic: /v1/traffic, /v1/requests and /v1/callers. */
#include "cmd/modules/traffic/server/api_traffic.h"

#include "cmd/modules/traffic/server/traffic.h"
#include "cmd/server/api/dispatch/peer_query.h"
#include "cmd/server/session/member_callers.h"
#include "cmd/server/session/requests.h"
#include "mesh/base/limits.h"
#include "mesh/format/json.h"
#include "proxy/telemetry/calls/path_sum.h"
#include "proxy/telemetry/calls/record_query.h"
#include "store/records/registry.h"

const char *const api_traffic_query[] = {"namespace", "service", "history", NULL};
const char *const api_counts_query[] = {
    "last",    "from",    "to",   "by",       "step",  "limit",  "reporter", "caller",
    "service", "version", "host", "instance", "route", "status", "cause",    NULL};
const char *const api_findings_query[] = {"last", "from", "to", NULL};

static void reply(struct api_call *c, struct traffic_query *q)
{
    q->own = c->caller.reads_own ? c->caller.namespaces : STR_NONE;
    traffic_reply(traffic_of(c->server), c->r, q);
}

void api_traffic(struct api_call *c)
{
    struct traffic_query q = {.kind = TRAFFIC_EDGES};
    struct str history = STR("false");

    (void)reply_query(c->r, STR("namespace"), &c->arena, &q.filter.ns);
    (void)reply_query(c->r, STR("service"), &c->arena, &q.filter.name);
    if (reply_query(c->r, STR("history"), &c->arena, &history) && !str_eq(history, STR("false"))) {
        q.filter.with_history = true;
        if (!str_eq(history, STR("true"))) {
            reply_problem(c->r, 400, "Bad Request", "history: write true or false");
            return;
        }
    }
    reply(c, &q);
}

void api_traffic_counts(struct api_call *c)
{
    struct traffic_query q = {.kind = TRAFFIC_COUNTS};
    struct err err;

    if (counts_query_read(c->r, &c->arena, &q.counts, &err))
        reply_problem(c->r, 400, "Bad Request", err.text);
    else
        reply(c, &q);
}

void api_traffic_findings(struct api_call *c)
{
    struct traffic_query q = {.kind = TRAFFIC_FINDINGS};
    struct err err;

    if (time_range_read(c->r, &c->arena, &q.counts.range, &err))
        reply_problem(c->r, 400, "Bad Request", err.text);
    else
        reply(c, &q);
}

static void on_gone(struct serve_request *r)
{
    question_cancel(r->user);
}

static void on_answer(void *arg, const struct node *answer)
{
    struct serve_request *r = arg;
    struct buf out;

    buf_init(&out, LIMIT_APPLY_BYTES);
    json_write(answer, 0, &out);
    r->on_gone = NULL;
    reply_json(r, 200, &out);
    buf_done(&out);
}

/* Respond with the sum of the paths that the hosts have reported. */
static void on_paths(void *arg, const struct node *answer)
{
    struct serve_request *r = arg;
    struct buf out;
    struct json_writer w = json_writer(&out);
    struct arena a;

    arena_init(&a);
    buf_init(&out, LIMIT_APPLY_BYTES);
    json_object(&w, NULL);
    for (const struct node *n = answer->first; n; n = n->next) {
        if (str_eq(n->key, STR("services"))) {
            path_sums_write(path_sums(&a, n), &w);
            continue;
        }
        json_key(&w, n->key);
        json_node(&w, NULL, n);
    }
    json_end(&w);
    r->on_gone = NULL;
    reply_json(r, 200, &out);
    buf_done(&out);
    arena_done(&a);
}

/* Returns false after it has responded. */
static bool check_hosts(struct api_call *c, const struct node *hosts)
{
    const struct registry *all = c->server->registry;

    for (const struct node *n = hosts ? hosts->first : NULL; n; n = n->next) {
        if (registry_host(all, n->text) || registry_host_named(all, n->text))
            continue;
        reply_problem(c->r, 404, "No Such Host",
                      arena_printf(&c->arena,
                                   "no host has the name or id \"%.*s\" (weft get hosts)",
                                   STR_ARG(str_sub(n->text, 0, 255)))
                          .p);
        return false;
    }
    return true;
}

/* This table only describes the body: the agents have to read it too, with record_query_read(). */
const struct request_member api_requests_body[] = {
    {.name = "id", .type = REQUEST_TEXT},
    {.name = "service", .type = REQUEST_TEXT},
    {.name = "path", .type = REQUEST_TEXT},
    {.name = "method", .type = REQUEST_TEXT},
    {.name = "caller", .type = REQUEST_TEXT},
    {.name = "status", .type = REQUEST_TEXT},
    {.name = "failed", .type = REQUEST_BOOL},
    {.name = "waiting", .type = REQUEST_BOOL},
    {.name = "summary", .type = REQUEST_BOOL},
    {.name = "edges", .type = REQUEST_BOOL},
    {.name = "paths", .type = REQUEST_BOOL},
    {.name = "avoided", .type = REQUEST_BOOL},
    {.name = "trials", .type = REQUEST_BOOL},
    {.name = "outside", .type = REQUEST_BOOL},
    {.name = "kinds", .type = REQUEST_BOOL},
    {.name = "hosts", .type = REQUEST_ARRAY},
    {.name = "after", .type = REQUEST_OBJECT},
    {.name = "limit", .type = REQUEST_COUNT, .max = RECORD_QUERY_LIMIT},
    {0},
};

void api_requests(struct api_call *c)
{
    struct record_query query;
    struct node *body;
    struct err err;

    if (question_read(c->r->body, &c->arena, &body, &query, &err)) {
        reply_err(c->r, &err);
        return;
    }
    if (record_query_reveals_paths(&query) && c->caller.role != ROLE_ADMIN) {
        reply_problem(c->r, 403, "Forbidden", "only the admin role may search by path");
        return;
    }
    if (!check_hosts(c, node_get(body, STR("hosts"))))
        return;
    c->r->user = question_ask(c->api->questions, body, &query, c->caller.role == ROLE_ADMIN,
                              query.wants_paths ? on_paths : on_answer, c->r);
    if (!c->r->user) {
        serve_header(c->r, "retry-after", STR("1"));
        reply_problem(c->r, 503, "Service Unavailable", "too many questions to agents at a time");
        return;
    }
    c->r->on_gone = on_gone;
}

void api_list_callers(struct api_call *c)
{
    const struct elsewhere elsewhere = peer_query_rows(c->peer_query, PEER_QUERY_CALLERS);
    struct err err;

    if (member_callers_list(c->api->member_callers, &elsewhere, &c->arena, api_begin_list(c),
                            &err)) {
        reply_err(c->r, &err);
        return;
    }
    json_end(&c->writer);
    peer_query_write_silent(c->peer_query, &c->writer);
    api_end(c, 200);
}
