/* Collects the agents' counts of calls, keeps their history, and finds incidents in it. */
#include "cmd/modules/traffic/server/bypass_warning.h"
#include "cmd/modules/traffic/server/traffic.h"
#include "cmd/operation/tree.h"
#include "cmd/server/api/call/api_call.h"
#include "cmd/server/api/dispatch/peer_query.h"
#include "cmd/server/auth/read_access.h"
#include "cmd/server/session/member_callers.h"
#include "cmd/server/session/requests.h"
#include "mesh/base/limits.h"
#include "mesh/format/json.h"
#include "proxy/telemetry/calls/path_sum.h"
#include "proxy/telemetry/calls/record_query.h"
#include "store/records/registry.h"

static const char *const api_traffic_query[] = {"namespace", "service", "history", NULL};
static const char *const api_counts_query[] = {
    "last",    "from",    "to",   "by",       "step",  "limit",  "reporter", "caller",
    "service", "version", "host", "instance", "route", "status", "cause",    NULL};
static const char *const api_findings_query[] = {"last", "from", "to", NULL};

static void reply(struct api_call *c, struct traffic_query *q)
{
    q->own = c->caller.reads_own ? c->caller.namespaces : STR_NONE;
    traffic_reply(traffic_of(c->server), c->r, q);
}

static void api_traffic(struct api_call *c)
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

static void api_traffic_counts(struct api_call *c)
{
    struct traffic_query q = {.kind = TRAFFIC_COUNTS};
    struct err err;

    if (counts_query_read(c->r, &c->arena, &q.counts, &err))
        reply_problem(c->r, 400, "Bad Request", err.text);
    else
        reply(c, &q);
}

static void api_traffic_findings(struct api_call *c)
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

/* Respond with the counts alone, since the rest may name the callers of other namespaces. */
static void on_own_answer(void *arg, const struct node *answer)
{
    const struct str shown =
        STR("service host reporter version requests failed refused retries retried "
            "clientErrors sumMs latency status byAddress isPlain ageMs estimated");
    struct node *own;
    struct arena a;

    arena_init(&a);
    own = node_copy(&a, answer);
    tree_put(own, STR("facts"), NULL);
    for (struct node *n = node_first(own, "next"); n; n = n->next)
        tree_remove(n->text.n ? NULL : n); /* every host with Envoy has an empty one */
    for (struct node *row = node_first(own, "services"); row; row = row->next) {
        if (node_is_true(row, "tcp")) /* an agent adds its older connections of any service */
            tree_remove(row);
        for (struct node *n = row->first; n; n = n->next)
            tree_remove(str_has_word(shown, n->key) ? NULL : n);
    }
    on_answer(arg, own);
    arena_done(&a);
}

/* Who reads only some namespaces may ask their hosts for the summary of one of their services. */
static bool limit_to_own(struct api_call *c, struct node *body, const struct record_query *q)
{
    struct node *hosts = node_new(&c->arena, NODE_LIST);
    struct str rest = q->service, name, ns;
    const struct registry_host *h;

    if (!q->is_summary || !str_cut(&rest, '.', &name) || !str_cut(&rest, '.', &ns) ||
        !str_starts(rest, STR("svc.")) || !read_access_allows(&c->caller, ns))
        return false;
    for (const struct node *n = body->first; n; n = n->next) {
        if (!str_has_word(STR("summary service edges after"), n->key))
            return false;
    }
    for (size_t i = 0; (h = registry_host_each(c->server->registry, &i));) {
        if (read_access_allows_host(&c->caller, c->server->registry, h->id))
            node_append(hosts, node_string(&c->arena, arena_str(&c->arena, h->id)));
    }
    node_set(body, STR("hosts"), hosts);
    return true;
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
static const struct request_member api_requests_body[] = {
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

static void api_requests(struct api_call *c)
{
    struct record_query query;
    struct node *body;
    struct err err;

    if (question_read(c->r->body, &c->arena, &body, &query, &err)) {
        reply_err(c->r, &err);
        return;
    }
    if (c->caller.reads_own && !limit_to_own(c, body, &query)) {
        api_refuse_reading(c);
        return;
    }
    if (record_query_reveals_paths(&query) && c->caller.role != ROLE_ADMIN) {
        reply_problem(c->r, 403, "Forbidden", "only the admin role may search by path");
        return;
    }
    if (!check_hosts(c, node_get(body, STR("hosts"))))
        return;
    c->r->user = question_ask(c->api->questions, body, &query, c->caller.role == ROLE_ADMIN,
                              c->caller.reads_own ? on_own_answer
                              : query.wants_paths ? on_paths
                                                  : on_answer,
                              c->r);
    if (!c->r->user) {
        serve_header(c->r, "retry-after", STR("1"));
        reply_problem(c->r, 503, "Service Unavailable", "too many questions to agents at a time");
        return;
    }
    c->r->on_gone = on_gone;
}

static void api_list_callers(struct api_call *c)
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

/* ---- the module ---- */

extern const struct server_module traffic_server;

struct traffic *traffic_of(const struct server_state *s)
{
    return server_module_state(s, &traffic_server);
}

static void warn_of_drain(struct api_call *c, const struct instance_choice *choice,
                          struct node *list)
{
    bypass_warning_of_drain(c, choice, list);
    traffic_refresh(traffic_of(c->server)); /* for the question after the drain */
}

/* clang-format off */
static const struct api_route routes[] = {
    {"GET", "/v1/callers", ACCESS_VIEW, api_list_callers,
     .summary = "List the mutual TLS callers of each service", .peer_query = PEER_QUERY_CALLERS,
     .details = "Each has its first and last day (`seen`). `unknown` lists the hosts that have "
                "not reported."},
    {"GET", "/v1/traffic", ACCESS_VIEW, api_traffic, .filters = true,
     .summary = "List who calls whom, with the last hour", .query = api_traffic_query},
    {"GET", "/v1/traffic/counts", ACCESS_VIEW, api_traffic_counts, .filters = true,
     .summary = "Count the calls of a time within the last eight days", .query = api_counts_query},
    {"GET", "/v1/traffic/findings", ACCESS_VIEW, api_traffic_findings, .filters = true,
     .summary = "List the incidents in the traffic", .query = api_findings_query},
    {"POST", "/v1/requests", ACCESS_VIEW, api_requests, .body_max = REQUESTS_BODY_BYTES,
     .summary = "Query the recent requests of all agents", .place = API_ANY_SERVER, .body = api_requests_body,
     .only_reads = true, .filters = true},
    {0},
};
/* clang-format on */

const struct server_module traffic_server = {
    .open = traffic_new,
    .close = traffic_free,
    .status = traffic_write_status,
    .metrics = traffic_metrics,
    .describe_host = traffic_write_not_listening,
    .may_restart = traffic_may_restart,
    .warn_of_drain = warn_of_drain,
    .on_apply = bypass_warning_of_change,
    .routes = routes,
};
