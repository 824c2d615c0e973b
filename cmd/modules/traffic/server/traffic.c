#include "cmd/modules/traffic/server/traffic.h"

#include "cmd/modules/traffic/server/detect/failing.h"
#include "cmd/modules/traffic/server/history/history_file.h"
#include "cmd/modules/traffic/server/history/parties.h"
#include "cmd/modules/traffic/server/history/reach.h"
#include "cmd/modules/traffic/server/history/rows.h"
#include "cmd/modules/traffic/server/history/unanswered.h"
#include "cmd/modules/traffic/server/incidents/changes.h"
#include "cmd/modules/traffic/server/incidents/judgement.h"
#include "cmd/modules/traffic/server/own_part.h"
#include "cmd/server/api/call/api_call.h"
#include "cmd/server/publish/publish.h"
#include "cmd/server/session/requests.h"
#include "cmd/server/state/reply.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/base/metric_text.h"
#include "mesh/schema/locality.h"
#include "proxy/telemetry/calls/record_query.h"
#include "proxy/telemetry/metrics/metric_labels.h"
#include "store/records/registry.h"

#define ROUND_MS      2000
#define ROUND_HOST_MS 3 /* the minimum time between rounds, per host */
/* after this long without a reader, rounds are at least this far apart */
#define UNREAD_MS         5000
#define UNREAD_HOST_MS    15
#define HOUR_MS           3600000
#define SAVE_MIN_MS       60000
#define SAVE_MAX_MS       300000
#define SAVE_BYTES_PER_MS 100

struct reader {
    struct list_node link;
    struct serve_request *r;
    struct traffic_query query;
    struct arena arena;
};

struct traffic {
    struct server_state *server;
    struct questions *questions;
    struct failing *failing;
    struct task task;
    struct timer timer;
    struct question *question; /* of the round in progress */
    struct list_node readers;  /* requests that wait for that round */
    int64_t read_ms, round_ms, saved_ms;
    bool has_round, is_unsaved;
    /* NULL: nothing is known */
    struct history *history;
    struct incidents *incidents;
    struct instance_changes changes;
    const struct node *answer; /* while it is judged */
    struct history_file file;
    struct arena arena;      /* of the last round: */
    struct node *after;      /* host id -> cursor */
    struct node *localities; /* host id -> the last one that it has reported */
    struct node *silent, *silent_servers;
    struct map not_listening; /* host id -> that member of its facts */
    bool is_estimated, is_incomplete;
};

/* ---- readers ---- */

static void write_edges(const struct traffic *t, const struct edges_filter *f,
                        struct json_writer *w)
{
    bool is_complete;

    json_time_ms(w, "time", t->history->now_ms);
    json_time(w, "since", MAX(t->history->since_ms, t->history->now_ms - HOUR_MS));
    json_array(w, "services");
    parties_write(t->server, w);
    json_end(w);
    json_array(w, "edges");
    is_complete = edges_write(t->history, f, w);
    json_end(w);
    json_bool(w, "estimated", t->is_estimated);
    json_bool(w, "incomplete", t->is_incomplete || !is_complete);
}

static void write_findings(const struct traffic *t, struct time_range wanted, struct json_writer *w)
{
    struct time_range covered = time_range_covered(wanted, t->history);

    time_range_write(covered, t->history, w);
    json_array(w, "items");
    incidents_write(t->incidents, covered.from_ms, MIN(wanted.to_ms, covered.to_ms), INCIDENTS_ALL,
                    w);
    json_end(w);
}

static void respond(const struct traffic *t, struct serve_request *r, struct traffic_query q)
{
    struct buf out;
    struct json_writer w = json_writer(&out);
    struct time_range covered;
    struct traffic_scope scope;

    if (q.own.n > 0) {
        own_part_init(&scope, t->server, q.own);
        q.filter.scope = q.counts.scope = &scope;
    }
    buf_init(&out, LIMIT_APPLY_BYTES);
    json_object(&w, NULL);
    switch (q.kind) {
    case TRAFFIC_EDGES:
        write_edges(t, &q.filter, &w);
        break;
    case TRAFFIC_COUNTS:
        covered = counts_write(&q.counts, t->history, &w);
        changes_write(t->server, covered.from_ms, covered.to_ms, &w);
        break;
    case TRAFFIC_FINDINGS:
        write_findings(t, q.counts.range, &w);
        break;
    }
    json_node(&w, "silent", t->silent);
    if (t->silent_servers)
        json_node(&w, "silentServers", t->silent_servers);
    json_end(&w);
    if (q.own.n > 0) {
        own_part_cut(&scope, t->server, &out);
        own_part_done(&scope);
    }
    reply_json(r, 200, &out);
    buf_done(&out);
}

static void on_gone(struct serve_request *r)
{
    struct reader *reader = r->user;

    r->on_gone = NULL;
    list_remove(&reader->link);
    arena_done(&reader->arena);
    mem_free(reader);
}

static void release_readers(struct traffic *t, bool has_round)
{
    while (!list_is_empty(&t->readers)) {
        struct reader *reader = CONTAINER(t->readers.next, struct reader, link);
        struct serve_request *r = reader->r;

        r->on_gone = NULL;
        if (has_round) {
            respond(t, r, reader->query);
        } else {
            serve_header(r, "retry-after", STR("1"));
            reply_problem(r, 503, "Service Unavailable", "too many questions to agents at a time");
        }
        on_gone(r);
    }
}

void traffic_write_status(const struct server_state *s, struct json_writer *w)
{
    const struct traffic *t = traffic_of(s);

    if (!t->history)
        return;
    json_time(w, "trafficSince", MAX(t->history->since_ms, t->history->now_ms - HOUR_MS));
    json_array(w, "traffic");
    incidents_write(t->incidents, t->history->now_ms - HOUR_MS, INT64_MAX, INCIDENTS_ACTIVE, w);
    json_end(w);
    json_array(w, "trafficEnded");
    incidents_write(t->incidents, t->history->now_ms - HOUR_MS, INT64_MAX, INCIDENTS_ENDED, w);
    json_end(w);
}

static bool is_served(const struct server_state *s, const struct registry_workload *w)
{
    size_t count;
    const struct registry_workload *const *all =
        registry_offers(s->registry, w->ns, w->service, &count);

    for (size_t i = 0; i < count; i++) {
        if (all[i]->withdrawn.n == 0)
            return true;
    }
    return false;
}

bool traffic_may_restart(const struct server_state *s, const struct registry_host *h)
{
    const struct traffic *t = traffic_of(s);
    const struct registry_workload *all;
    size_t count;

    if (!t || !t->history)
        return false;
    all = registry_workloads_of(t->server->registry, h->id, &count);
    for (size_t i = 0; i < count; i++) {
        const struct party service = {PARTY_SERVICE, all[i].ns, all[i].service};

        if (!instance_changes_has_served(&t->changes, &service, h->name, all[i].instance) ||
            (all[i].withdrawn.n > 0 && !is_served(t->server, &all[i])))
            return false;
    }
    return count > 0;
}

/* Append the gauge weft_hosts_accounted. */
static void write_accounted(const struct traffic *t, struct buf *out)
{
    const struct map_entry *e;
    struct roster roster = {0};
    struct map of_causes;

    metric_head(out, "weft_hosts_accounted", "gauge",
                "1 for each host (at_host) that is away for a known reason: it is retired or "
                "stopped, or a series of weft_causes stands for it (cause).");
    roster_init(&roster);
    map_init(&of_causes);
    roster_read(&roster, t->server, NULL, NULL, NULL);
    incidents_hosts(t->incidents, &of_causes);
    for (size_t i = 0; (e = map_each(&roster.hosts, &i));) {
        const struct roster_host *h = e->value;
        const char *reason = h->state == ROSTER_RETIRED ? "retired" : "stopped";

        if (map_get(&of_causes, h->name))
            reason = "cause";
        else if (h->state < ROSTER_STOPPED)
            continue;
        buf_adds(out, "weft_hosts_accounted{at_host=\"");
        metric_label_escape(out, h->name);
        buf_printf(out, "\",reason=\"%s\"} 1\n", reason);
    }
    map_done(&of_causes);
    roster_done(&roster);
}

void traffic_metrics(const struct server_state *s, struct buf *out)
{
    const struct traffic *t = traffic_of(s);

    metric_head(out, "weft_traffic_judged", "gauge",
                "1 if this server judges the traffic all the time, which keep_traffic sets.");
    buf_printf(out, "weft_traffic_judged %d\n", t && t->server->settings.keeps_traffic);
    incidents_metrics(t ? t->incidents : NULL, str_from(t ? t->server->settings.domain : ""), out);
    if (!t)
        return;
    parties_expected_metric(t->server, out);
    write_accounted(t, out);
}

/* ---- what is known ---- */

static void begin(struct traffic *t, struct history *h)
{
    t->history = h;
    t->incidents = incidents_new();
}

static void forget(struct traffic *t)
{
    history_free(t->history);
    incidents_free(t->incidents);
    instance_changes_done(&t->changes);
    instance_changes_init(&t->changes);
    t->history = NULL;
    t->incidents = NULL;
    t->has_round = false;
    t->after = t->localities = t->silent = t->silent_servers = NULL;
    map_done(&t->not_listening);
    map_init(&t->not_listening);
    arena_done(&t->arena);
    arena_init(&t->arena);
}

static void load(struct traffic *t)
{
    int64_t wall_ms = loop_wall_ms(t->server->loop);
    struct node *rest = NULL;
    struct history *h = history_file_read(&t->file, wall_ms, &t->arena, &rest);

    begin(t, h ? h : history_new(wall_ms));
    if (!h)
        return;
    t->after = node_get(rest, STR("after"));
    t->localities = node_get(rest, STR("localities"));
    incidents_decode(t->incidents, node_get(rest, STR("incidents")), wall_ms);
}

/* `l` is NULL when the server stops. */
static void save(struct traffic *t, struct loop *l)
{
    struct buf rest;
    struct json_writer w = json_writer(&rest);

    if (!t->is_unsaved || !t->server->settings.keeps_traffic)
        return;
    buf_init(&rest, SIZE_MAX);
    json_object(&w, NULL);
    json_node(&w, "after", t->after);
    json_node(&w, "localities", t->localities);
    incidents_encode(t->incidents, &w);
    json_end(&w);
    history_file_write(&t->file, l, t->history, buf_str(&rest));
    buf_done(&rest);
    t->saved_ms = t->round_ms;
    t->is_unsaved = false;
}

static bool is_save_due(const struct traffic *t)
{
    int64_t ms = (int64_t)(t->file.bytes / SAVE_BYTES_PER_MS);

    return t->round_ms - t->saved_ms >= MIN(MAX(ms, SAVE_MIN_MS), SAVE_MAX_MS);
}

/* ---- rounds ---- */

static int64_t pause_ms(const struct traffic *t, bool is_read)
{
    int64_t hosts = (int64_t)registry_host_count(t->server->registry);

    return is_read ? MAX(ROUND_MS, hosts * ROUND_HOST_MS) : MAX(UNREAD_MS, hosts * UNREAD_HOST_MS);
}

/* Merge two maps of strings by host ID. A host that did not respond keeps its old value: without
 * its cursor, its calls would be counted again. */
static struct node *merge_by_host(const struct traffic *t, const struct node *next,
                                  const struct node *before, struct arena *a)
{
    const struct node *const lists[] = {next, before};
    struct node *all = node_new(a, NODE_MAP);
    struct map seen;

    map_init(&seen);
    for (size_t i = 0; i < COUNT(lists); i++) {
        for (const struct node *n = lists[i] ? lists[i]->first : NULL; n; n = n->next) {
            if (registry_host(t->server->registry, n->key) && !map_put(&seen, n->key, all))
                node_set(all, arena_str(a, n->key), node_string(a, arena_str(a, n->text)));
        }
    }
    map_done(&seen);
    return all;
}

static struct node *read_localities(const struct node *answer, struct arena *a)
{
    const struct node *facts = node_get(answer, STR("facts"));
    struct node *all = node_new(a, NODE_MAP);
    struct err err;

    for (const struct node *n = facts ? facts->first : NULL; n; n = n->next) {
        struct str locality = node_text(n, "locality");

        if (locality_check(locality, &err) == 0)
            node_set(all, n->key, node_string(a, locality));
    }
    return all;
}

static void read_not_listening(struct traffic *t, const struct node *answer, struct arena *a)
{
    map_done(&t->not_listening);
    map_init(&t->not_listening);
    for (const struct node *n = node_first(answer, "facts"); n; n = n->next) {
        if (node_first(n, "notListening"))
            map_put(&t->not_listening, n->key, node_copy(a, node_get(n, STR("notListening"))));
    }
}

void traffic_write_not_listening(const struct server_state *s, const struct registry_host *h,
                                 struct json_writer *w)
{
    const struct traffic *t = traffic_of(s);
    const struct node *list = t ? map_get(&t->not_listening, h->id) : NULL;

    if (!list)
        return;
    json_array(w, "notListening");
    for (const struct node *n = list->first; n; n = n->next)
        json_str(w, NULL, n->text);
    json_end(w);
}

static const struct node *blame(void *arg, const struct traffic_finding *f,
                                const struct call_window *w, struct arena *a)
{
    const struct traffic *t = arg;

    return changes_blame(t->server, f, w, a);
}

static void judge_more(void *arg, traffic_finding_fn *fn, void *fn_arg)
{
    const struct traffic *t = arg;
    const struct node *heard = node_get(t->answer, STR("next"));

    failing_judge(t->failing, t->history, pause_ms(t, false) + REQUESTS_MS, fn, fn_arg);
    findings_judge_clocks(node_get(t->answer, STR("clocks")), heard ? heard->count : 0,
                          t->history->now_ms, fn, fn_arg);
}

/* Calls that are reported late, as after an outage of the server, are evaluated at the time when
 * they occurred. */
static void judge(struct traffic *t, const struct node *answer, int64_t oldest_ms)
{
    int64_t now_ms = t->history->now_ms;
    struct roster roster;
    const struct judgement j = {t->history, &roster, &t->changes, t->incidents, blame,
                                judge_more, t};

    roster_init(&roster);
    roster_read(&roster, t->server, answer, t->after, t->localities);
    instance_changes_review(&t->changes, &roster, now_ms);
    t->answer = answer;
    if (oldest_ms < now_ms - FINDINGS_RECENT_MS) {
        for (int64_t at_ms =
                 MAX(oldest_ms, now_ms - HOUR_MS) / FINDINGS_RECENT_MS * FINDINGS_RECENT_MS;
             (at_ms += FINDINGS_RECENT_MS) < now_ms;)
            judgement_run(&j, at_ms);
    }
    judgement_run(&j, now_ms);
    t->answer = NULL;
    roster_done(&roster);
}

static void add_round(struct traffic *t, const struct node *answer)
{
    struct round r = {.server = t->server, .history = t->history};

    history_begin(t->history, loop_wall_ms(t->server->loop));
    rows_add(&r, node_get(answer, STR("services")));
    history_age(t->history);
    reach_review(t->server, t->history);
    judge(t, answer, r.oldest_ms);
    t->is_estimated = r.is_estimated;
    t->is_incomplete = r.is_incomplete || !str_eq(node_text(answer, "missed"), STR("0"));
    /* A loss of traffic adds no calls, but its incident must survive a restart too. */
    t->is_unsaved = t->is_unsaved || r.has_calls || incidents_are_active(t->incidents);
}

static void on_answer(void *arg, const struct node *answer)
{
    struct traffic *t = arg;
    const struct node *servers = node_get(answer, STR("silentServers"));
    struct arena a;

    t->question = NULL;
    t->round_ms = loop_now_ms(t->server->loop);
    t->has_round = true;
    if (!t->history)
        begin(t, history_new(loop_wall_ms(t->server->loop)));
    add_round(t, answer);

    arena_init(&a);
    t->after = merge_by_host(t, node_get(answer, STR("next")), t->after, &a);
    t->localities = merge_by_host(t, read_localities(answer, &a), t->localities, &a);
    read_not_listening(t, answer, &a);
    t->silent = node_copy(&a, node_get(answer, STR("silent")));
    t->silent_servers = servers ? node_copy(&a, servers) : NULL;
    arena_done(&t->arena);
    arena_init(&t->arena);
    arena_join(&t->arena, &a);

    release_readers(t, true);
    if (is_save_due(t))
        save(t, t->server->loop);
    timer_in(&t->timer, pause_ms(t, t->round_ms - t->read_ms < UNREAD_MS));
}

static void start_round(struct traffic *t)
{
    const struct record_query query = {
        .is_summary = true, .wants_edges = true, .limit = RECORD_QUERY_LIMIT};
    struct node *body;
    struct arena a;

    timer_stop(&t->timer);
    arena_init(&a);
    body = node_new(&a, NODE_MAP);
    node_set(body, STR("summary"), node_bool(&a, true));
    node_set(body, STR("edges"), node_bool(&a, true));
    if (t->after)
        node_set(body, STR("after"), node_copy(&a, t->after));
    t->question = question_ask(t->questions, body, &query, false, on_answer, t);
    arena_done(&a);
    if (t->question)
        return;
    release_readers(t, false);
    timer_in(&t->timer, ROUND_MS);
}

static void run(struct task *task, unsigned notes)
{
    struct traffic *t = CONTAINER(task, struct traffic, task);

    (void)notes; /* the timer's */
    if (t->question)
        return;
    if (t->server->settings.keeps_traffic ||
        loop_now_ms(t->server->loop) - t->read_ms < TRAFFIC_LINGER_MS)
        start_round(t);
    else
        forget(t);
}

/* True if the last round is recent enough to answer from. A round takes long while a host does not
 * respond, and readers do not wait for that. */
static bool is_fresh(const struct traffic *t, int64_t now_ms)
{
    bool has_silent = t->silent && t->silent->first;

    return t->has_round &&
           now_ms - t->round_ms <= pause_ms(t, true) + (has_silent ? REQUESTS_MS : 0);
}

static void copy_query(struct reader *reader, const struct traffic_query *q)
{
    struct str *filters = reader->query.counts.filters;

    arena_init(&reader->arena);
    reader->query = *q;
    reader->query.own = arena_str(&reader->arena, q->own);
    reader->query.filter.ns = arena_str(&reader->arena, q->filter.ns);
    reader->query.filter.name = arena_str(&reader->arena, q->filter.name);
    for (size_t i = 0; i < DIMENSIONS; i++) {
        if (filters[i].p)
            filters[i] = arena_str(&reader->arena, filters[i]);
    }
}

void traffic_reply(struct traffic *t, struct serve_request *r, const struct traffic_query *q)
{
    struct reader *reader;

    t->read_ms = loop_now_ms(t->server->loop);
    if (is_fresh(t, t->read_ms)) {
        respond(t, r, *q);
        return;
    }
    reader = MEM_NEW(struct reader);
    reader->r = r;
    copy_query(reader, q);
    list_push(&t->readers, &reader->link);
    r->user = reader;
    r->on_gone = on_gone;
    if (!t->question)
        start_round(t);
}

void traffic_refresh(struct traffic *t)
{
    if (!t)
        return;
    t->read_ms = loop_now_ms(t->server->loop);
    if (!is_fresh(t, t->read_ms) && !t->question)
        start_round(t);
}

void *traffic_new(struct api *api, struct err *err)
{
    struct server_state *s = api->server;
    struct traffic *t = MEM_NEW(struct traffic);

    (void)err;
    t->server = s;
    t->questions = api->questions;
    t->failing = failing_new(s, api->questions);
    t->saved_ms = loop_now_ms(s->loop);
    t->read_ms = t->saved_ms - TRAFFIC_LINGER_MS;
    list_init(&t->readers);
    map_init(&t->not_listening);
    instance_changes_init(&t->changes);
    arena_init(&t->arena);
    task_init(&t->task, s->loop, run);
    timer_init(&t->timer, &t->task, 1);
    history_file_init(&t->file, s->settings.state_dir);
    if (s->settings.keeps_traffic) {
        load(t);
        timer_in(&t->timer, ROUND_MS);
    }
    return t;
}

void traffic_free(void *state)
{
    struct traffic *t = state;

    if (t->question)
        question_cancel(t->question);
    failing_free(t->failing);
    timer_stop(&t->timer);
    task_forget(&t->task);
    save(t, NULL);
    history_file_done(&t->file);
    forget(t);
    mem_free(t);
}

const struct history *traffic_history(const struct traffic *t)
{
    return t ? t->history : NULL;
}

void traffic_list_unanswered(const struct traffic *t, struct map *out)
{
    const struct catalog *all;
    struct arena a;

    if (!t || !t->history)
        return;
    unanswered_list(t->history, out);
    all = publish_catalog(t->server->publish);
    arena_init(&a);
    for (size_t i = 0; out->count > 0 && i < all->service_count; i++) {
        const struct service *s = all->services[i];
        const struct party counted = parties_of_service(s);
        struct history_key *k = map_get(out, party_key(&counted, &a));

        if (k) /* a Service may stand for another */
            map_put(out, model_service_key(&a, s->ns, s->name), k);
    }
    arena_done(&a);
}
