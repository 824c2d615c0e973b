#include "cmd/server/traffic/traffic.h"

#include "cmd/server/session/requests.h"
#include "cmd/server/state/reply.h"
#include "cmd/server/traffic/parties.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "proxy/telemetry/record_query.h"
#include "store/records/registry.h"

#define ROUND_MS      2000
#define ROUND_HOST_MS 3     /* the least time between rounds, for each host */
#define UNREAD_MS     15000 /* without a reader, and between rounds then */

struct reader {
    struct list_node link;
    struct serve_request *r;
    struct edges_filter filter;
};

struct traffic {
    struct server_state *server;
    struct questions *questions;
    struct task task;
    struct timer timer;
    struct question *question; /* of the round in progress */
    struct list_node readers;  /* who wait for it */
    int64_t read_ms, round_ms;
    struct edges *edges; /* NULL: no round has ended */
    struct arena arena;  /* of the last round: */
    struct node *after;  /* host id -> cursor */
    struct node *silent, *silent_servers;
    int64_t wall_ms;
    bool is_estimated, is_incomplete;
};

/* ---- readers ---- */

static void respond(const struct traffic *t, struct serve_request *r, const struct edges_filter *f)
{
    struct buf out;
    struct json_writer w = json_writer(&out);

    buf_init(&out, LIMIT_APPLY_BYTES);
    json_object(&w, NULL);
    json_time_ms(&w, "time", t->wall_ms);
    json_array(&w, "services");
    parties_write(t->server, &w);
    json_end(&w);
    json_array(&w, "edges");
    edges_write(t->edges, f, &w);
    json_end(&w);
    json_node(&w, "silent", t->silent);
    if (t->silent_servers)
        json_node(&w, "silentServers", t->silent_servers);
    json_bool(&w, "estimated", t->is_estimated);
    json_bool(&w, "incomplete", t->is_incomplete);
    json_end(&w);
    reply_json(r, 200, &out);
    buf_done(&out);
}

static void on_gone(struct serve_request *r)
{
    struct reader *reader = r->user;

    r->on_gone = NULL;
    list_remove(&reader->link);
    str_free(reader->filter.ns);
    str_free(reader->filter.name);
    mem_free(reader);
}

static void release_readers(struct traffic *t, bool has_round)
{
    while (!list_is_empty(&t->readers)) {
        struct reader *reader = CONTAINER(t->readers.next, struct reader, link);
        struct serve_request *r = reader->r;

        r->on_gone = NULL;
        if (has_round) {
            respond(t, r, &reader->filter);
        } else {
            serve_header(r, "retry-after", STR("1"));
            reply_problem(r, 503, "Service Unavailable", "too many questions to agents at a time");
        }
        on_gone(r);
    }
}

/* ---- rounds ---- */

static int64_t pause_ms(const struct traffic *t, bool is_read)
{
    return MAX(is_read ? ROUND_MS : UNREAD_MS,
               (int64_t)registry_host_count(t->server->registry) * ROUND_HOST_MS);
}

static void add_rows(struct traffic *t, struct parties *parties, const struct node *rows,
                     struct str reporter, const struct map *late)
{
    for (const struct node *row = rows ? rows->first : NULL; row; row = row->next) {
        struct edge_name name;

        if (!str_eq(node_text(row, "reporter"), reporter) || !parties_of_row(parties, row, &name))
            continue;
        t->is_estimated = t->is_estimated || node_is_true(row, "estimated");
        if (!edges_add(t->edges, name, row, map_get(late, node_text(row, "host")) != NULL))
            t->is_incomplete = true;
    }
}

static void index_names(struct map *out, const struct node *names)
{
    map_init(out);
    for (const struct node *n = names ? names->first : NULL; n; n = n->next)
        map_put(out, n->text, out);
}

/* The rows of sources come first: they tell callers of the same name apart. */
static void add_round(struct traffic *t, const struct node *rows)
{
    struct parties parties;
    struct map late;

    index_names(&late, t->silent);
    edges_begin(t->edges, t->round_ms);
    parties_init(&parties, t->server, t->edges);
    add_rows(t, &parties, rows, STR("source"), &late);
    add_rows(t, &parties, rows, STR("destination"), &late);
    parties_done(&parties);
    map_done(&late);
}

/* A silent host keeps its cursor, or its calls would be counted again. */
static struct node *merge_cursors(const struct traffic *t, const struct node *next, struct arena *a)
{
    const struct node *const lists[] = {next, t->after};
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

static void on_answer(void *arg, const struct node *answer)
{
    struct traffic *t = arg;
    const struct node *servers = node_get(answer, STR("silentServers"));
    struct arena a;

    t->question = NULL;
    t->round_ms = loop_now_ms(t->server->loop);
    t->wall_ms = loop_wall_ms(t->server->loop);
    t->is_estimated = false;
    t->is_incomplete = !str_eq(node_text(answer, "missed"), STR("0"));
    if (!t->edges)
        t->edges = edges_new();
    add_round(t, node_get(answer, STR("services")));

    arena_init(&a);
    t->after = merge_cursors(t, node_get(answer, STR("next")), &a);
    t->silent = node_copy(&a, node_get(answer, STR("silent")));
    t->silent_servers = servers ? node_copy(&a, servers) : NULL;
    arena_done(&t->arena);
    arena_init(&t->arena);
    arena_join(&t->arena, &a);

    release_readers(t, true);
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

static void forget(struct traffic *t)
{
    edges_free(t->edges);
    t->edges = NULL;
    t->after = t->silent = t->silent_servers = NULL;
    arena_done(&t->arena);
    arena_init(&t->arena);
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

void traffic_reply(struct traffic *t, struct serve_request *r, const struct edges_filter *filter)
{
    struct reader *reader;

    t->read_ms = loop_now_ms(t->server->loop);
    if (t->edges && t->read_ms - t->round_ms <= pause_ms(t, true) + REQUESTS_MS) {
        respond(t, r, filter);
        return;
    }
    reader = MEM_NEW(struct reader);
    reader->r = r;
    reader->filter =
        (struct edges_filter){str_copy(filter->ns), str_copy(filter->name), filter->with_history};
    list_push(&t->readers, &reader->link);
    r->user = reader;
    r->on_gone = on_gone;
    if (!t->question)
        start_round(t);
}

struct traffic *traffic_new(struct server_state *s, struct questions *questions)
{
    struct traffic *t = MEM_NEW(struct traffic);

    t->server = s;
    t->questions = questions;
    t->read_ms = loop_now_ms(s->loop) - TRAFFIC_LINGER_MS;
    list_init(&t->readers);
    arena_init(&t->arena);
    task_init(&t->task, s->loop, run);
    timer_init(&t->timer, &t->task, 1);
    if (s->settings.keeps_traffic)
        timer_in(&t->timer, ROUND_MS);
    return t;
}

void traffic_free(struct traffic *t)
{
    if (!t)
        return;
    if (t->question)
        question_cancel(t->question);
    timer_stop(&t->timer);
    task_forget(&t->task);
    forget(t);
    mem_free(t);
}
