/* Gives the hosts of a service their turns in a rolling deploy, says who needs the instance and how
 * the others answer, and records the result. */
#include "cmd/modules/deploy/server/deploy_turns.h"
#include "cmd/modules/traffic/server/bypass_warning.h"
#include "cmd/modules/traffic/server/traffic.h"
#include "cmd/server/api/routes/drain_effects.h"
#include "cmd/server/api/routes/routes.h"
#include "cmd/server/auth/activity.h"
#include "cmd/server/publish/presence.h"
#include "cmd/server/session/requests.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/schema/instance_state.h"
#include "mesh/schema/service_name.h"
#include "proxy/telemetry/calls/call_json.h"
#include "proxy/telemetry/calls/record_query.h"
#include "store/records/registry.h"
#include "store/records/turn_rows.h"

/* Limit (Servers): Other instances with which `weft deploy` compares a new version.
 * If exceeded: Further ones are left out. */
#define COMPARED_MAX 16u
#define ID_BYTES     64u

extern const struct server_module deploy_server;

static struct deploy_turns *deploy_turns_of(const struct server_state *s)
{
    return server_module_state(s, &deploy_server);
}

struct deploy_request {
    struct str service, id, state;
    int64_t max_unavailable;
    const struct node *after;
};

static const struct request_member api_deploy_body[] = {
    {"service", REQUEST_TEXT, offsetof(struct deploy_request, service), .is_required = true},
    {"id", REQUEST_TEXT, offsetof(struct deploy_request, id), .is_required = true},
    {"state", REQUEST_TEXT, offsetof(struct deploy_request, state), .is_required = true},
    {"maxUnavailable", REQUEST_COUNT, offsetof(struct deploy_request, max_unavailable),
     .max = INT32_MAX},
    {"after", REQUEST_OBJECT, .offset = offsetof(struct deploy_request, after)},
    {.name = NULL},
};

static const char *const state_names[TURN_STATES] = {"waiting", "active", "failed", "ended"};
static const char *const verdict_names[] = {"granted", "queued", "blocked", "stopped"};

/* A response that waits for the counts of the other hosts. */
struct comparison {
    struct serve_request *r;
    struct question *question;
    struct map continued; /* the names of the hosts that had a cursor */
    struct buf out;
    struct json_writer writer;
};

static void free_comparison(struct comparison *x)
{
    map_done(&x->continued);
    buf_done(&x->out);
    mem_free(x);
}

static void on_client_gone(struct serve_request *r)
{
    struct comparison *x = r->user;

    question_cancel(x->question);
    free_comparison(x);
}

static void respond(struct comparison *x)
{
    x->r->on_gone = NULL;
    json_end(&x->writer);
    reply_json(x->r, 200, &x->out);
    free_comparison(x);
}

static void write_durations(const struct call_counts *c, struct json_writer *w)
{
    struct call_counts durations = {.n[COUNTER_SUM_MS] = c->n[COUNTER_SUM_MS]};

    for (size_t i = COUNTER_LATENCY; i < COUNTER_LATENCY + LATENCY_BUCKETS; i++)
        durations.n[i] = c->n[i];
    call_json_write(&durations, false, w);
}

static void on_counts(void *arg, const struct node *answer)
{
    struct comparison *x = arg;
    struct call_counts sum = {0};

    for (const struct node *n = node_first(answer, "services"); n; n = n->next) {
        if (str_eq(node_text(n, "reporter"), STR("destination")) &&
            map_get(&x->continued, node_text(n, "host")))
            call_json_add(&sum, n);
    }
    json_uint(&x->writer, "calls",
              sum.n[COUNTER_CALLS] - MIN(sum.n[COUNTER_REFUSED], sum.n[COUNTER_CALLS]));
    json_uint(&x->writer, "failed", sum.n[COUNTER_FAILED]);
    json_uint(&x->writer, "rejected", sum.n[COUNTER_CLIENT_ERRORS]);
    json_uint(&x->writer, "stuck", sum.n[COUNTER_STUCK]);
    json_uint(&x->writer, "compared", x->continued.count);
    write_durations(&sum, &x->writer);
    json_node(&x->writer, "next", node_get(answer, STR("next")));
    respond(x);
}

/* The instances of a service. */
struct offers {
    struct service_name name;
    const struct registry_workload *const *workloads;
    struct turn_instance *instances;
    size_t count;
};

/* Ask the hosts that are not being deployed for their counts since `after`. */
static void ask_others(struct api_call *c, const struct turn_report *r, const struct offers *o,
                       const struct node *after, struct comparison *x)
{
    const struct record_query query = {.is_summary = true, .limit = RECORD_QUERY_LIMIT};
    struct arena *a = &c->arena;
    struct node *body = node_new(a, NODE_MAP), *hosts = node_new(a, NODE_LIST),
                *cursors = node_new(a, NODE_MAP);

    for (size_t i = 0; i < o->count && hosts->count < COMPARED_MAX; i++) {
        const struct turn_instance *one = &o->instances[i];
        const struct node *cursor = node_get(after, one->host_id);

        if (str_eq(one->host_id, r->host_id) ||
            deploy_turns_cover(deploy_turns_of(c->server), r->service, one))
            continue;
        node_append(hosts, node_string(a, one->host_id));
        if (cursor && cursor->text.n <= RECORD_QUERY_TEXT_MAX &&
            !map_put(&x->continued, one->host, x))
            node_set(cursors, one->host_id, node_string(a, cursor->text));
    }
    node_set(body, STR("summary"), node_bool(a, true));
    node_set(body, STR("service"),
             node_string(
                 a, arena_printf(a, "%.*s.%.*s", STR_ARG(o->name.service), STR_ARG(o->name.ns))));
    node_set(body, STR("hosts"), hosts);
    node_set(body, STR("after"), cursors);
    if (hosts->count > 0)
        x->question = question_ask(c->api->questions, body, &query, false, on_counts, x);
}

static struct str why_down(const struct server_state *s, const struct registry_workload *w)
{
    if (presence_of(s->presences, w->host) != PRESENCE_IN_USE)
        return STR("its host is away");
    if (w->withdrawn.n)
        return instance_state_of(w->withdrawn) == INSTANCE_DRAINED ? STR("drained") : w->withdrawn;
    return w->is_deploying ? STR("its deploy has not ended") : STR_NONE;
}

static bool is_spare(const struct offers *o, const struct registry_workload *w)
{
    if (instance_state_of(w->withdrawn) == INSTANCE_STANDBY)
        return true;
    for (size_t i = 0; instance_state_of(w->withdrawn) == INSTANCE_DRAINED && i < o->count; i++) {
        if (str_eq(o->workloads[i]->host, w->host) &&
            !str_eq(o->workloads[i]->withdrawn, w->withdrawn))
            return true;
    }
    return false;
}

static struct offers find_offers(struct api_call *c, struct str service)
{
    struct offers o = {.name = service_name_read(service)};

    o.workloads = registry_offers(c->server->registry, o.name.ns, o.name.service, &o.count);
    o.instances = ARENA_ARRAY(&c->arena, o.count + 1, struct turn_instance);
    for (size_t i = 0; i < o.count; i++) {
        const struct registry_workload *w = o.workloads[i];
        const struct registry_host *h = registry_host(c->server->registry, w->host);

        o.instances[i] = (struct turn_instance){w->host, h ? h->name : w->host, w->instance,
                                                why_down(c->server, w), is_spare(&o, w)};
        if (w->instance.n && o.instances[i].down.n)
            o.instances[i].down = arena_printf(&c->arena, "%.*s: %.*s", STR_ARG(w->instance),
                                               STR_ARG(o.instances[i].down));
    }
    return o;
}

/* A container that has not come back is not registered, but its host may still report on it. */
static bool may_report(const struct api_call *c, const struct turn_report *r,
                       const struct offers *o)
{
    const struct registry *reg = c->server->registry;
    const struct registry_service *s = registry_service(reg, o->name.ns, o->name.service);
    struct err ignored;

    for (size_t i = 0; i < o->count; i++) {
        if (turn_report_covers(r, &o->instances[i]))
            return true;
    }
    return r->state == TURN_ENDED ||
           (s && !r->instance.n &&
            registry_may(reg, r->host_id, s->ns, s->name, s->account, &ignored) == 0);
}

static int read_report(struct api_call *c, const struct deploy_request *q, const struct offers *o,
                       struct turn_report *r, struct err *err)
{
    const struct registry_host *h = registry_host(c->server->registry, c->caller.host_id);

    if (!h || h->state != REGISTRY_ACTIVE)
        return err_set(err, ERR_DENIED, "this host is no member");
    *r = (struct turn_report){.service = arena_printf(&c->arena, "%.*s/%.*s", STR_ARG(o->name.ns),
                                                      STR_ARG(o->name.service)),
                              .host_id = h->id,
                              .host = h->name,
                              .instance = o->name.instance,
                              .id = q->id,
                              .max_unavailable = (size_t)q->max_unavailable};
    while (r->state < TURN_STATES && !str_eq(q->state, str_from(state_names[r->state])))
        r->state++;
    if (r->state == TURN_STATES || q->id.n > ID_BYTES || !service_name_ok(&o->name))
        return err_set(err, ERR_INVALID, "the service, the id or the state is not valid");
    return may_report(c, r, o) ? 0
                               : err_set(err, ERR_DENIED, "this host does not offer the service");
}

static void write_others(const struct turn_report *r, const struct offers *o, struct json_writer *w)
{
    size_t others = 0, serving = 0;

    for (const struct turn_instance *x = o->instances; x < o->instances + o->count; x++) {
        others += !turn_report_covers(r, x);
        serving += !turn_report_covers(r, x) && !x->down.n;
    }
    json_uint(w, "others", others);
    json_uint(w, "serving", serving);
}

static void write_effects(struct api_call *c, const struct instance_choice *choice,
                          struct json_writer *w)
{
    const struct route_needs needs = drain_effects_needs(c, choice);
    struct node *bypassed = node_new(&c->arena, NODE_LIST);

    json_array(w, "groups");
    for (const struct route_need *n = needs.items; n < needs.items + needs.count; n++) {
        json_object(w, NULL);
        json_str(w, "name", n->name);
        json_str(w, "route", n->route);
        json_object(w, "labels");
        for (size_t i = 0; i < n->labels.count; i++) {
            if (labels_have_key(&(const struct labels){n->labels.items, i}, n->labels.items[i].key))
                continue;
            json_key(w, n->labels.items[i].key);
            json_str(w, NULL, n->labels.items[i].value);
        }
        json_end(w);
        json_uint(w, "members", n->chosen);
        json_uint(w, "serving", n->serving);
        json_uint(w, "deploying", n->deploying);
        json_end(w);
    }
    json_end(w);
    bypass_warning_of_drain(c, choice, bypassed);
    json_node(w, "bypassed", bypassed);
}

/* A turn that cannot be stored is not granted, unless no other instance could get it too. */
static int take_report(struct api_call *c, const struct turn_report *r, const struct offers *o,
                       struct turn_answer *answer, struct err *err)
{
    struct deploy_turns *turns = deploy_turns_of(c->server);
    struct str stored, text;
    bool is_granted;

    if (turn_rows_get(c->server->store, &c->arena, &stored, err))
        return -1;
    deploy_turns_restore(turns, stored, &c->arena);
    *answer = deploy_turns_report(turns, r, o->instances, o->count, loop_now_ms(c->server->loop));
    is_granted = r->state == TURN_WAITING && answer->verdict == TURN_GRANTED;
    text = deploy_turns_format(turns, &c->arena);
    if (str_eq(text, stored))
        return 0;
    if (r->state <= TURN_ACTIVE)
        traffic_refresh(traffic_of(c->server));
    return turn_rows_put(c->server->store, text, err) && is_granted && o->count > 1 ? -1 : 0;
}

static void api_deploy(struct api_call *c)
{
    struct deploy_request q = {.max_unavailable = 1};
    struct turn_report report = {0};
    struct turn_answer answer;
    struct comparison *x;
    struct offers o;
    struct err err;

    api_read_body(c, &q);
    o = find_offers(c, q.service);
    if (read_report(c, &q, &o, &report, &err) || take_report(c, &report, &o, &answer, &err)) {
        reply_err(c->r, &err);
        return;
    }
    x = c->r->user = MEM_NEW(struct comparison);
    x->r = c->r;
    buf_init(&x->out, LIMIT_API_BODY_BYTES);
    x->writer = json_writer(&x->out);
    json_object(&x->writer, NULL);
    if (report.state != TURN_ENDED) {
        json_cstr(&x->writer, "turn", verdict_names[answer.verdict]);
        json_str_if(&x->writer, "host", answer.host);
        json_str_if(&x->writer, "why", answer.why);
        json_uint(&x->writer, "ahead", answer.ahead);
        write_others(&report, &o, &x->writer);
    }
    if (report.state <= TURN_ACTIVE && answer.verdict == TURN_GRANTED)
        write_effects(c, &(const struct instance_choice){report.host_id, o.name}, &x->writer);
    if (q.after && report.state == TURN_ACTIVE)
        ask_others(c, &report, &o, q.after, x);
    if (x->question)
        c->r->on_gone = on_client_gone;
    else
        respond(x);
}

/* ---- the result ---- */

static const struct request_member api_deploy_result_body[] = {
    {"id", REQUEST_TEXT, offsetof(struct host_record, id), .is_required = true},
    {"service", REQUEST_TEXT, offsetof(struct host_record, service), .is_required = true},
    {"user", REQUEST_TEXT, offsetof(struct host_record, user), .is_required = true},
    {"result", REQUEST_TEXT, offsetof(struct host_record, result), .is_required = true},
    {"detail", REQUEST_TEXT, .offset = offsetof(struct host_record, detail)},
    {"endedAtMs", REQUEST_COUNT, offsetof(struct host_record, ended_ms), .max = INT64_MAX},
    {.name = NULL},
};

static void api_deploy_result(struct api_call *c)
{
    const struct registry_host *h = api_calling_member(c);
    struct arena *a = &c->arena;
    struct activity_event event = {0};
    struct service_name name;
    struct host_record q = {0};

    if (!h)
        return;
    api_read_body(c, &q);
    name = service_name_read(q.service);
    if (!service_name_ok(&name) ||
        !(str_has_word(STR("ok failed interrupted replaced"), q.result) ||
          str_eq(q.result, STR("not run")))) {
        reply_problem(c->r, 400, "Bad Request", "the service or the result is not valid");
        return;
    }
    role_audit(c->server, c->r, "deploy", a, &event.row);
    event.row.object = arena_printf(a, "%.*s/%.*s%s%.*s", STR_ARG(name.ns), STR_ARG(name.service),
                                    name.instance.n ? "@" : "", STR_ARG(name.instance));
    event.row.verdict = str_eq(q.result, STR("ok")) ? STR_NONE : q.result;
    api_add_host_record(c, h, &q, "deploy", "ended", &event);
}

/* ---- the module ---- */

static void *open_module(struct api *api, struct err *err)
{
    (void)err;
    return deploy_turns_new(loop_now_ms(api->server->loop));
}

static void close_module(void *state)
{
    deploy_turns_free(state);
}

static void on_event(struct server_state *s, const struct server_event *e)
{
    if (e->type == SERVER_BECAME_WRITER)
        deploy_turns_restart(deploy_turns_of(s), loop_now_ms(s->loop));
}

/* clang-format off */
static const struct api_route routes[] = {
    {"POST", "/v1/agent/deploy", ACCESS_AGENT, api_deploy,
     .summary = "Take, renew or end the turn of a deploy", .body = api_deploy_body,
     .details = "`state` is waiting, active, failed or ended. With `after`, the `next` of the last "
                "response, it also counts the calls of the other instances since then."},
    {"POST", "/v1/agent/deploy/result", ACCESS_AGENT, api_deploy_result,
     .summary = "Record a deploy in the audit log", .body = api_deploy_result_body,
     .details = "`result` is ok, failed, not run, replaced or interrupted."},
    {0},
};
/* clang-format on */

const struct server_module deploy_server = {
    .open = open_module,
    .close = close_module,
    .on_event = on_event,
    .routes = routes,
};
