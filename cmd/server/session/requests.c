#include "cmd/server/session/requests.h"

#include <stdlib.h>

#include "cmd/server/peers/envelope.h"
#include "cmd/server/peers/peers.h"
#include "cmd/server/session/session.h"
#include "mesh/base/limits.h"
#include "mesh/base/map.h"
#include "mesh/base/mem.h"
#include "mesh/base/text.h"
#include "mesh/format/json.h"
#include "proxy/telemetry/calls/record_query.h"
#include "store/records/registry.h"

#define ROUTE    "requests"
#define RELAY_MS 500 /* another server gets this much more time than its agents */

struct questions {
    struct server_state *server;
    struct session_handler handler;
    struct peer_route route;
    struct question *first;
    uint64_t number; /* of the last */
};

struct question {
    struct questions *all;
    struct question *next, *prev;
    question_done_fn *done;
    void *arg;
    uint64_t number;
    struct task task;
    struct timer timer;
    struct reap reap;
    struct arena arena;  /* of what follows */
    struct map waiting;  /* host id -> its name, as struct str */
    struct node *rows;   /* a list: requests, or services of a summary */
    struct node *after;  /* a map: host id -> the cursor for its next query */
    struct node *silent; /* a list of names */
    struct node *silent_servers;
    struct node *clocks; /* a map: name of a host -> how far it is ahead */
    struct node *facts;  /* a map: host id -> that member of its message */
    int64_t asked_ms;
    const struct node *named; /* the hosts that are asked for; NULL: all */
    struct peer_call *others; /* under way */
    bool is_for_server;       /* another server has asked, and will add the rest */
    size_t limit;
    uint64_t missed;
    bool is_summary, has_after, wants_edges, wants_kinds;
};

static void reaped(struct reap *reap)
{
    struct question *q = CONTAINER(reap, struct question, reap);

    map_done(&q->waiting);
    arena_done(&q->arena);
    mem_free(q);
}

void question_cancel(struct question *q)
{
    peers_cancel(q->others);
    timer_stop(&q->timer);
    task_forget(&q->task);
    if (q->prev)
        q->prev->next = q->next;
    else
        q->all->first = q->next;
    if (q->next)
        q->next->prev = q->prev;
    loop_reap(q->all->server->loop, &q->reap, reaped);
}

/* ---- the answer ---- */

static int compare(const void *a, const void *b)
{
    const struct node *const *x = a, *const *y = b;

    return str_cmp(node_text(*y, "time"), node_text(*x, "time")); /* all have the same form */
}

/* Sort the latest request first and apply the limit. Returns how many are left out. */
static uint64_t sort_rows(struct question *q)
{
    struct node **all = ARENA_ARRAY(&q->arena, q->rows->count + 1, struct node *);
    size_t count = 0, shown;

    for (struct node *n = q->rows->first; n; n = n->next)
        all[count++] = n;
    qsort(all, count, sizeof(*all), compare);
    shown = MIN(count, q->limit);
    q->rows = node_new(&q->arena, NODE_LIST);
    for (size_t i = 0; i < shown; i++)
        node_append(q->rows, all[i]);
    return count - shown;
}

static void put_silent(struct question *q)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&q->waiting, &i));)
        node_append(q->silent, node_string(&q->arena, *(const struct str *)e->value));
}

static bool is_selected(const struct node *hosts, struct str id, struct str name)
{
    for (const struct node *n = hosts ? hosts->first : NULL; n; n = n->next) {
        if (str_eq(n->text, id) || str_eq(n->text, name))
            return true;
    }
    return !hosts;
}

/* A host that is asked for by name must not look idle because it is away, and no host because its
 * server is silent, or among the edges. */
static void put_absent(struct question *q)
{
    const struct registry_host *h;
    struct map heard;

    if (q->is_for_server ||
        (!q->named && !q->wants_edges && !q->wants_kinds && q->silent_servers->count == 0))
        return;
    map_init(&heard);
    for (const struct node *n = q->after->first; n; n = n->next)
        map_put(&heard, n->key, q);
    for (const struct node *n = q->silent->first; n; n = n->next)
        map_put(&heard, n->text, q);
    for (size_t i = 0; (h = registry_host_each(q->all->server->registry, &i));) {
        if ((q->named || h->state == REGISTRY_ACTIVE) && is_selected(q->named, h->id, h->name) &&
            !map_get(&heard, h->id) && !map_get(&heard, h->name))
            node_append(q->silent, node_string(&q->arena, arena_str(&q->arena, h->name)));
    }
    map_done(&heard);
}

static void reply(struct question *q)
{
    struct node *root = node_new(&q->arena, NODE_MAP);
    uint64_t more = q->is_summary ? 0 : sort_rows(q);

    put_silent(q);
    put_absent(q);
    node_drop_twins(q->after); /* of a host that was moving between servers */
    node_set(root, q->is_summary ? STR("services") : STR("items"), q->rows);
    node_set(root, STR("next"), q->after);
    node_set(
        root, STR("missed"),
        node_number(&q->arena, (int64_t)(q->missed + (q->has_after || q->wants_kinds ? more : 0))));
    node_set(root, STR("silent"), q->silent);
    if (q->silent_servers->count > 0)
        node_set(root, STR("silentServers"), q->silent_servers);
    node_drop_twins(q->clocks);
    if (q->clocks->count > 0)
        node_set(root, STR("clocks"), q->clocks);
    node_drop_twins(q->facts);
    if (q->facts->count > 0)
        node_set(root, STR("facts"), q->facts);
    q->done(q->arg, root);
    question_cancel(q);
}

static void run(struct task *t, unsigned notes)
{
    struct question *q = CONTAINER(t, struct question, task);

    (void)notes; /* all agents or all servers have answered, or the time is over */
    if (!q->others && (q->waiting.count == 0 || !q->timer.at_ms))
        reply(q);
}

/* The agent has read its clock at some time between the question and the answer. */
static int64_t clock_ahead_ms(const struct question *q, const struct node *msg)
{
    const struct loop *l = q->all->server->loop;
    int64_t half_ms = (loop_now_ms(l) - q->asked_ms) / 2, clock_ms, ahead_ms;

    if (!str_int(node_text(msg, "clockMs"), 0, INT64_MAX / 2, &clock_ms))
        return 0;
    ahead_ms = clock_ms - (loop_wall_ms(l) - half_ms);
    return llabs(ahead_ms) > half_ms + REQUESTS_SKEW_MS ? ahead_ms : 0;
}

static void correct_time(struct arena *a, struct node *time, int64_t ahead_ms)
{
    int64_t wall_ms;
    struct buf text;

    if (!time || ahead_ms == 0 || !time_parse(time->text, &wall_ms))
        return;
    buf_init(&text, 64);
    time_format(&text, MAX(wall_ms - ahead_ms, 0), true);
    time->text = arena_str(a, buf_str(&text));
    buf_done(&text);
}

/* The server sets "host" in each row, so that an agent cannot report for another host. */
static void add_rows(struct question *q, const struct node *answer, struct str host,
                     int64_t ahead_ms)
{
    const struct node *rows = node_get(answer, q->is_summary ? STR("services") : STR("items"));

    for (const struct node *n = rows ? rows->first : NULL; n; n = n->next) {
        struct node *row = node_new(&q->arena, NODE_MAP);

        if (n->kind != NODE_MAP)
            continue;
        for (const struct node *member = n->first; member; member = member->next) {
            if (!str_eq(member->key, STR("host")))
                node_append(row, node_copy(&q->arena, member));
        }
        correct_time(&q->arena, node_get(row, STR("time")), ahead_ms);
        node_set(row, STR("host"), node_string(&q->arena, host));
        node_append(q->rows, row);
    }
}

static void add_facts(struct question *q, struct str host_id, const struct node *facts)
{
    if (q->wants_edges && facts && facts->kind == NODE_MAP)
        node_set(q->facts, arena_str(&q->arena, host_id), node_copy(&q->arena, facts));
}

/* Stop waiting for a host. */
static void done_with(struct question *q, struct str host_id)
{
    (void)map_del(&q->waiting, host_id);
    if (q->waiting.count == 0)
        task_wake(&q->task, 1);
}

static void on_message(void *arg, struct str host_id, const struct node *msg)
{
    const struct questions *all = arg;
    const struct node *answer = node_get(msg, STR("answer"));
    struct question *q = all->first;
    uint64_t number, missed;
    const struct str *host;
    int64_t ahead_ms;

    if (!str_uint(node_text(msg, "number"), 0, UINT64_MAX, &number))
        return;
    while (q && q->number != number)
        q = q->next;
    host = q ? map_get(&q->waiting, host_id) : NULL;
    if (!host) /* late or unsolicited */
        return;
    if (!answer) { /* the agent has refused the query */
        node_append(q->silent, node_string(&q->arena, *host));
        done_with(q, host_id);
        return;
    }
    if (node_is_true(msg, "partial"))
        node_append(q->silent, node_string(&q->arena, *host));
    ahead_ms = clock_ahead_ms(q, msg);
    if (ahead_ms)
        node_set(q->clocks, *host, node_number(&q->arena, ahead_ms));
    add_rows(q, answer, *host, ahead_ms);
    add_facts(q, host_id, node_get(msg, STR("facts")));
    node_set(q->after, arena_str(&q->arena, host_id),
             node_string(&q->arena, arena_str(&q->arena, node_text(answer, "next"))));
    if (str_uint(node_text(answer, "missed"), 0, UINT32_MAX, &missed))
        q->missed += missed;
    done_with(q, host_id);
}

static void on_close(void *arg, struct str host_id)
{
    const struct questions *all = arg;

    for (struct question *q = all->first; q; q = q->next) {
        const struct str *host = map_get(&q->waiting, host_id);

        if (!host)
            continue;
        node_append(q->silent, node_string(&q->arena, *host));
        done_with(q, host_id);
    }
}

/* ---- the question ---- */

/* The members of the query that are the same for all hosts. */
static struct node *common_part(struct arena *a, const struct node *body)
{
    struct node *out = node_new(a, NODE_MAP);

    for (const struct node *n = body ? body->first : NULL; n; n = n->next) {
        if (!str_eq(n->key, STR("hosts")) && !str_eq(n->key, STR("after")) &&
            !str_eq(n->key, STR("limit")))
            node_set(out, n->key, node_copy(a, n));
    }
    return out;
}

static void send_to(struct question *q, struct session *x, const struct node *common,
                    struct str after, size_t limit, bool with_paths)
{
    struct json_writer w;
    struct buf b;

    buf_init(&b, LIMIT_API_BODY_BYTES);
    w = message_begin(&b, MESSAGE_REQUESTS);
    json_uint(&w, "number", q->number);
    json_bool(&w, "paths", with_paths);
    json_object(&w, "query");
    for (const struct node *n = common->first; n; n = n->next) {
        json_key(&w, n->key);
        json_node(&w, NULL, n);
    }
    json_uint(&w, "limit", limit);
    if (after.n > 0)
        json_str(&w, "after", after);
    json_end(&w);
    json_end(&w);
    session_send(x, &b);
}

static void send_to_all(struct question *q, const struct node *body, bool with_paths)
{
    const struct node *hosts = node_get(body, STR("hosts")), *after = node_get(body, STR("after"));
    const struct node *common = common_part(&q->arena, body);
    size_t asked = MIN(sessions_count(q->all->server), hosts ? hosts->count : SIZE_MAX);
    size_t share =
        MIN(MAX(REQUESTS_ITEMS_MAX / (MIN(asked, REQUESTS_ITEMS_MAX) + 1), 1), RECORD_QUERY_LIMIT);

    for (struct session *x = NULL; (x = session_each(q->all->server, x));) {
        struct str id = arena_str(&q->arena, str_from(session_host_id(x))),
                   name = str_from(session_host_name(x));
        const struct node *begin = node_get(after, id);
        struct str *kept;

        if (!is_selected(hosts, id, name))
            continue;
        kept = ARENA_NEW(&q->arena, struct str);
        *kept = arena_str(&q->arena, name);
        (void)map_put(&q->waiting, id, kept);
        send_to(q, x, common, begin ? begin->text : STR_NONE, MIN(q->limit, share), with_paths);
    }
}

/* An Envoy reports no edges, but its host is not away. An empty cursor marks it as heard of. */
static void put_agentless(struct question *q)
{
    const struct server_state *s = q->all->server;
    const struct registry_host *h;

    for (size_t i = 0; s->agentless.count > 0 && (h = registry_host_each(s->registry, &i));) {
        if (!session_of(s, h->id) && agentless_is_connected(s, h->id))
            node_set(q->after, arena_str(&q->arena, h->id), node_string(&q->arena, STR("")));
    }
}

/* ---- the other servers ---- */

static void move_members(struct node *to, const struct node *from)
{
    for (struct node *n = from ? from->first : NULL, *next; n; n = next) {
        next = n->next;
        n->next = NULL;
        node_append(to, n);
    }
}

static void add_server(struct question *q, const struct peer_answer *answer)
{
    struct node *root;
    uint64_t missed;
    struct err err;

    if (answer->err || json_read(arena_str(&q->arena, answer->body), &q->arena, &root, &err)) {
        node_append(q->silent_servers, node_string(&q->arena, arena_str(&q->arena, answer->name)));
        return;
    }
    move_members(q->rows, node_get(root, q->is_summary ? STR("services") : STR("items")));
    move_members(q->after, node_get(root, STR("next")));
    move_members(q->clocks, node_get(root, STR("clocks")));
    move_members(q->facts, node_get(root, STR("facts")));
    move_members(q->silent, node_get(root, STR("silent")));
    if (str_uint(node_text(root, "missed"), 0, UINT32_MAX, &missed))
        q->missed += missed;
}

static void on_servers(void *arg, const struct peer_answer *answers, size_t count)
{
    struct question *q = arg;

    q->others = NULL;
    for (size_t i = 0; i < count; i++)
        add_server(q, &answers[i]);
    task_wake(&q->task, 1);
}

static void ask_servers(struct question *q, const struct node *body, bool with_paths)
{
    struct buf text;
    struct json_writer w = envelope_begin(&text, PEERS_BODY_BYTES);

    json_flag(&w, "paths", with_paths);
    json_flag(&w, "summary", q->is_summary);
    json_flag(&w, "continues", q->has_after);
    json_uint(&w, "limit", q->limit);
    envelope_end(&w, STR_NONE);
    if (body)
        json_write(body, 0, &text);
    q->others = peers_ask_all(q->all->server->peers,
                              &(struct peer_question){.route = ROUTE,
                                                      .body = buf_str(&text),
                                                      .timeout_ms = REQUESTS_MS + RELAY_MS,
                                                      .skips_self = true},
                              on_servers, q);
    buf_done(&text);
}

/* ---- asking ---- */

/* The query is checked by the parser that agents use. */
int question_read(struct str text, struct arena *a, struct node **body, struct record_query *query,
                  struct err *err)
{
    const struct node *hosts, *after, *limit;
    struct node *common;

    *body = NULL;
    if (text.n > 0 && json_read(text, a, body, err))
        return -1;
    if (*body && (*body)->kind != NODE_MAP)
        return err_set(err, ERR_INVALID, "send a JSON object");
    hosts = node_get(*body, STR("hosts"));
    after = node_get(*body, STR("after"));
    limit = node_get(*body, STR("limit"));
    if (hosts && hosts->kind != NODE_LIST)
        return err_set(err, ERR_INVALID, "hosts: write a list of names");
    if (after && after->kind != NODE_MAP)
        return err_set(err, ERR_INVALID, "after: write what an answer had as \"next\"");
    common = common_part(a, *body);
    if (limit)
        node_set(common, STR("limit"), node_copy(a, limit));
    if (record_query_read(common, query, err))
        return -1;
    query->has_after = after != NULL;
    return 0;
}

static size_t count_questions(const struct questions *all)
{
    size_t n = 0;

    for (const struct question *q = all->first; q; q = q->next)
        n++;
    return n;
}

static struct question *ask_agents(struct questions *all, const struct node *body,
                                   const struct record_query *query, bool with_paths,
                                   question_done_fn *done, void *arg)
{
    struct question *q;

    if (count_questions(all) >= REQUESTS_QUESTIONS_MAX)
        return NULL;
    q = MEM_NEW(struct question);
    q->all = all;
    q->done = done;
    q->arg = arg;
    q->limit = query->limit;
    q->is_summary = query->is_summary;
    q->has_after = query->has_after;
    q->wants_edges = node_is_true(body, "edges");
    q->wants_kinds = node_is_true(body, "kinds");
    q->number = ++all->number;
    arena_init(&q->arena);
    map_init(&q->waiting);
    q->rows = node_new(&q->arena, NODE_LIST);
    q->after = node_new(&q->arena, NODE_MAP);
    q->silent = node_new(&q->arena, NODE_LIST);
    q->silent_servers = node_new(&q->arena, NODE_LIST);
    q->clocks = node_new(&q->arena, NODE_MAP);
    q->facts = node_new(&q->arena, NODE_MAP);
    q->asked_ms = loop_now_ms(all->server->loop);
    if (node_get(body, STR("hosts")))
        q->named = node_copy(&q->arena, node_get(body, STR("hosts")));
    task_init(&q->task, all->server->loop, run);
    timer_init(&q->timer, &q->task, 1);
    q->next = all->first;
    if (all->first)
        all->first->prev = q;
    all->first = q;
    send_to_all(q, body, with_paths);
    if (q->wants_edges && !q->named)
        put_agentless(q);
    if (q->waiting.count == 0)
        task_wake(&q->task, 1);
    else
        timer_in(&q->timer, REQUESTS_MS);
    return q;
}

struct question *question_ask(struct questions *all, const struct node *body,
                              const struct record_query *query, bool with_paths,
                              question_done_fn *done, void *arg)
{
    struct question *q = ask_agents(all, body, query, with_paths, done, arg);

    if (q && peers_count(all->server->peers) > 1)
        ask_servers(q, body, with_paths);
    return q;
}

static void answer_server(void *arg, const struct node *answer)
{
    struct buf text;

    buf_init(&text, SIZE_MAX);
    json_write(answer, 0, &text);
    peer_answer(arg, buf_str(&text));
    buf_done(&text);
}

static void on_server_gone(struct peer_request *r)
{
    question_cancel(r->user);
}

static int ask_for_server(struct peer_request *r, struct arena *a, struct err *err)
{
    struct record_query query = {0};
    struct node *body = NULL;
    struct question *q;
    struct envelope e;

    if (envelope_read(r->body, a, &e, err) || (e.body.n > 0 && json_read(e.body, a, &body, err)))
        return -1;
    query.limit = (size_t)MAX(envelope_number(&e, "limit", 1), 1);
    query.is_summary = node_is_true(e.head, "summary");
    query.has_after = node_is_true(e.head, "continues");
    q = ask_agents(r->owner, body, &query, node_is_true(e.head, "paths"), answer_server, r);
    if (!q)
        return err_set(err, ERR_LIMIT, "too many questions to agents at a time");
    q->is_for_server = true;
    r->user = q;
    r->on_gone = on_server_gone;
    return 0;
}

static void on_server_question(struct peer_request *r)
{
    struct arena a;
    struct err err;

    arena_init(&a);
    if (ask_for_server(r, &a, &err))
        peer_refuse(r, &err);
    arena_done(&a);
}

struct questions *questions_new(struct server_state *s)
{
    struct questions *all = MEM_NEW(struct questions);

    all->server = s;
    all->handler = (struct session_handler){
        .type = MESSAGE_REQUESTS, .on_message = on_message, .on_close = on_close, .arg = all};
    sessions_add_handler(s, &all->handler);
    all->route = (struct peer_route){.name = ROUTE, .run = on_server_question, .owner = all};
    peers_add_route(s->peers, &all->route);
    return all;
}

void questions_free(struct questions *all)
{
    if (!all)
        return;
    while (all->first)
        question_cancel(all->first);
    list_remove(&all->handler.link);
    peers_remove_route(&all->route);
    mem_free(all);
}
