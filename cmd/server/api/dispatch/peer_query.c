#include "cmd/server/api/dispatch/peer_query.h"

#include "cmd/server/api/call/api_call.h"
#include "cmd/server/api/problems/listening.h"
#include "cmd/server/api/problems/server_problems.h"
#include "cmd/server/peers/peers.h"
#include "cmd/server/session/member_callers.h"
#include "cmd/server/session/plain_callers.h"
#include "cmd/server/session/session.h"
#include "cmd/server/state/module.h"
#include "mesh/base/mem.h"
#include "mesh/catalog/catalog.h"
#include "mesh/format/json.h"
#include "mesh/os/problems.h"
#include "mesh/schema/level.h"
#include "store/records/registry.h"
#include "store/store.h"

#define ROUTE          "census"
#define QUESTION_BYTES 4096u
#define HOST_TOPICS    (PEER_QUERY_CONNECTED | PEER_QUERY_STATES | PEER_QUERY_VIEWERS)

/* Topics travel as the names of the members that answer them. */
static const struct {
    enum peer_query_topic topic;
    const char *name;
} topic_names[] = {
    {PEER_QUERY_CONNECTED, "hosts"},       {PEER_QUERY_STATES, "state"},
    {PEER_QUERY_VIEWERS, "subscriptions"}, {PEER_QUERY_PROBLEMS, "problems"},
    {PEER_QUERY_CALLERS, "callers"},       {PEER_QUERY_PLAINTEXT, "plaintext"},
    {PEER_QUERY_TARGETS, "targets"},       {PEER_QUERY_GATEWAYS, "gateways"},
};

/* ---- answering ---- */

struct peer_query_route {
    struct peer_route route;
};

static void write_session(const struct session *x, unsigned topics, struct json_writer *w)
{
    const struct viewer viewer = session_viewer(x);
    const struct map_entry *e;

    json_str_if(w, "network", viewer.network);
    json_cstr(w, "version", session_version(x));
    json_int(w, "sinceMs", session_since_ms(x));
    json_bool(w, "learnsServers", true); /* for servers of release 0.8.0 */
    if (!(topics & PEER_QUERY_VIEWERS))
        return;
    json_array(w, "subscriptions");
    for (size_t i = 0; (e = map_each(viewer.subscriptions, &i));)
        json_str(w, NULL, e->key);
    json_end(w);
}

static void write_host(const struct api *api, struct str id, unsigned topics, struct json_writer *w)
{
    const struct session *x = session_of(api->server, id);
    const void *agentless = map_get(&api->server->agentless, id);

    if (!x && !agentless)
        return;
    json_object(w, NULL);
    json_str(w, "host", id);
    json_flag(w, "envoy", !x);
    if (x)
        write_session(x, topics, w);
    if (topics & PEER_QUERY_STATES) {
        json_object(w, "state");
        if (x)
            session_json(x, w);
        else
            SERVER_MODULES_CALL(describe_agentless, agentless, w);
        json_end(w);
    }
    json_end(w);
}

static void write_hosts(const struct api *api, struct str only, unsigned topics,
                        struct json_writer *w)
{
    const struct registry *reg = api->server->registry;
    const struct registry_host *h = registry_host(reg, only);

    json_array(w, "hosts");
    if (only.n > 0 && (h || (h = registry_host_named(reg, only))))
        write_host(api, h->id, topics, w);
    for (size_t i = 0; only.n == 0 && (h = registry_host_each(reg, &i));) {
        if (!(topics & PEER_QUERY_GATEWAYS) || listening_has_gateway(reg, h))
            write_host(api, h->id, topics, w);
    }
    json_end(w);
}

static void write_problems(const struct api *api, struct json_writer *w)
{
    struct problems p = {0};

    server_problems(api, NULL, &p);
    json_strs(w, "problems", p.problems.items, p.problems.count);
    json_strs(w, "problemCodes", p.problems.codes, p.problems.count);
    json_strs(w, "notes", p.notes.items, p.notes.count);
    problems_done(&p);
}

/* A connected host without a port is listed too: it may have had one at another server. */
static void write_targets(const struct server_state *s, struct json_writer *w)
{
    const struct registry_host *h;

    json_array(w, "targets");
    for (size_t i = 0; (h = registry_host_each(s->registry, &i));) {
        uintptr_t port = (uintptr_t)map_get(&s->stats.targets, h->id);

        if (!port && !session_of(s, h->id))
            continue;
        json_object(w, NULL);
        json_str(w, "host", h->id);
        json_flag(w, "connected", session_of(s, h->id));
        json_uint(w, "port", port);
        json_end(w);
    }
    json_end(w);
}

static void write_answer(const struct api *api, const struct node *question, struct json_writer *w)
{
    unsigned topics = 0;

    for (size_t i = 0; i < COUNT(topic_names); i++)
        topics |= node_is_true(question, topic_names[i].name) ? topic_names[i].topic : 0;
    json_object(w, NULL);
    json_flag(w, "stale", store_is_stale(api->server->store));
    json_cstr(w, "highestLevel", LEVEL_NAME);
    if (topics & HOST_TOPICS)
        write_hosts(api, node_text(question, "only"), topics, w);
    if (topics & PEER_QUERY_PROBLEMS)
        write_problems(api, w);
    if (topics & PEER_QUERY_CALLERS)
        member_callers_export(api->member_callers, w, "callers");
    if (topics & PEER_QUERY_PLAINTEXT)
        plain_callers_export(api->plain_callers, w, "plaintext");
    if (topics & PEER_QUERY_TARGETS)
        write_targets(api->server, w);
    json_end(w);
}

static void on_question(struct peer_request *r)
{
    struct buf text;
    struct json_writer w = json_writer(&text);
    struct node *question;
    struct arena a;
    struct err err;

    arena_init(&a);
    buf_init(&text, SIZE_MAX);
    if (json_read(r->body, &a, &question, &err)) {
        peer_refuse(r, &err);
    } else {
        write_answer(r->owner, question, &w);
        peer_answer(r, buf_str(&text));
    }
    buf_done(&text);
    arena_done(&a);
}

struct peer_query_route *peer_query_route_new(struct api *api)
{
    struct peer_query_route *r = MEM_NEW(struct peer_query_route);

    r->route = (struct peer_route){.name = ROUTE, .run = on_question, .owner = api};
    peers_add_route(api->server->peers, &r->route);
    return r;
}

void peer_query_route_free(struct peer_query_route *r)
{
    if (!r)
        return;
    peers_remove_route(&r->route);
    mem_free(r);
}

/* ---- asking ---- */

struct peer_query_answer {
    struct str id, name;
    const struct node *root; /* NULL: the server is silent */
    const char *silence;
};

struct peer_query {
    unsigned refs;
    const struct server_state *server;
    struct peer_call *call;
    void (*done)(void *arg);
    void *arg;
    struct arena arena;
    struct peer_query_answer *answers;
    size_t count;
    struct map hosts; /* id -> struct peer_query_host * */
    bool is_partial;
};

/* The server that a host has left may notice that only after a while. */
static void take_host(struct peer_query *c, const struct peer_query_answer *from,
                      const struct node *row)
{
    struct str id = node_text(row, "host");
    const struct peer_query_host *rival = map_get(&c->hosts, id);
    const struct session *here = session_of(c->server, id);
    struct peer_query_host *h = ARENA_NEW(&c->arena, struct peer_query_host);

    *h = (struct peer_query_host){.server_id = from->id,
                                  .server_name = from->name,
                                  .is_server_stale = node_is_true(from->root, "stale"),
                                  .network = node_text(row, "network"),
                                  .version = node_text(row, "version"),
                                  .is_agentless = node_is_true(row, "envoy"),
                                  .state = node_get(row, STR("state")),
                                  .subscriptions = node_get(row, STR("subscriptions"))};
    if (!str_int(node_text(row, "sinceMs"), 0, INT64_MAX, &h->since_ms))
        h->since_ms = 0;
    if ((!rival || rival->since_ms < h->since_ms) &&
        (!here || session_since_ms(here) < h->since_ms))
        (void)map_put(&c->hosts, id, h);
}

static void take_answer(struct peer_query *c, const struct peer_answer *answer,
                        struct peer_query_answer *out)
{
    struct node *root;
    struct err err;

    out->id = arena_str(&c->arena, answer->server);
    out->name = arena_str(&c->arena, answer->name);
    if (answer->err || json_read(arena_str(&c->arena, answer->body), &c->arena, &root, &err)) {
        out->silence = arena_str(&c->arena, str_from(answer->err ? answer->err->text : err.text)).p;
        c->is_partial = true;
        return;
    }
    out->root = root;
    for (const struct node *n = node_first(root, "hosts"); n; n = n->next)
        take_host(c, out, n);
}

static void on_answers(void *arg, const struct peer_answer *answers, size_t count)
{
    struct peer_query *c = arg;

    c->call = NULL;
    c->count = count;
    c->answers = ARENA_ARRAY(&c->arena, count + 1, struct peer_query_answer);
    for (size_t i = 0; i < count; i++)
        take_answer(c, &answers[i], &c->answers[i]);
    c->done(c->arg);
}

struct peer_query *peer_query_start(const struct api *api, unsigned topics, struct str host,
                                    void (*done)(void *arg), void *arg)
{
    struct buf text;
    struct json_writer w = json_writer(&text);
    struct peer_query *c;

    if (topics == 0 || peers_count(api->server->peers) == 1)
        return NULL;
    c = MEM_NEW(struct peer_query);
    *c = (struct peer_query){.refs = 1, .server = api->server, .done = done, .arg = arg};
    arena_init(&c->arena);
    map_init(&c->hosts);
    buf_init(&text, QUESTION_BYTES);
    json_object(&w, NULL);
    for (size_t i = 0; i < COUNT(topic_names); i++)
        json_flag(&w, topic_names[i].name, topics & topic_names[i].topic);
    json_str_if(&w, "only", str_sub(host, 0, QUESTION_BYTES / 8));
    json_end(&w);
    c->call = peers_ask_all(
        api->server->peers,
        &(struct peer_question){.route = ROUTE, .body = buf_str(&text), .skips_self = true},
        on_answers, c);
    buf_done(&text);
    return c;
}

struct peer_query *peer_query_ref(struct peer_query *c)
{
    if (c)
        c->refs++;
    return c;
}

void peer_query_unref(struct peer_query *c)
{
    if (!c || --c->refs > 0)
        return;
    peers_cancel(c->call);
    map_done(&c->hosts);
    arena_done(&c->arena);
    mem_free(c);
}

/* ---- a route that waits ---- */

static void free_call(struct api_call *c)
{
    peer_query_unref(c->peer_query);
    buf_done(&c->out);
    arena_done(&c->arena);
    mem_free(c);
}

static void on_client_gone(struct serve_request *r)
{
    free_call(r->user);
}

static void resume(void *arg)
{
    struct api_call *c = arg;

    c->r->on_gone = NULL;
    c->route->run(c);
    free_call(c);
}

void peer_query_run(struct api_call *c)
{
    const struct api_route *route = c->route;
    struct api_call *later;

    if (route->peer_query == 0 || peers_count(c->server->peers) == 1 ||
        (route->needs_peers && !route->needs_peers(c))) {
        route->run(c);
        return;
    }
    later = MEM_NEW(struct api_call);
    *later = *c;
    arena_init(&c->arena); /* its contents, with the segments of the path, have moved */
    later->peer_query =
        peer_query_start(c->api, route->peer_query,
                         strstr(route->path, "{host}") ? c->params[0] : STR_NONE, resume, later);
    c->r->user = later;
    c->r->on_gone = on_client_gone;
}

/* ---- reading ---- */

const struct peer_query_host *peer_query_host(const struct peer_query *c, struct str host_id)
{
    return c ? map_get(&c->hosts, host_id) : NULL;
}

const struct map *peer_query_hosts(const struct peer_query *c)
{
    return c ? &c->hosts : NULL;
}

size_t peer_query_host_count(const struct peer_query *c)
{
    const struct map_entry *e;
    size_t count = 0;

    for (size_t i = 0; c && (e = map_each(&c->hosts, &i));)
        count += !session_of(c->server, e->key);
    return count;
}

bool peer_query_is_partial(const struct peer_query *c)
{
    return c && c->is_partial;
}

/* Rows of connected hosts come last, so that they prevail over what other servers remember. */
struct elsewhere peer_query_rows(struct peer_query *c, enum peer_query_topic topic)
{
    struct elsewhere out = {.is_partial = peer_query_is_partial(c)};
    const char *name = "";
    size_t room = 1;

    if (!c)
        return out;
    for (size_t i = 0; i < COUNT(topic_names); i++)
        name = topic_names[i].topic == topic ? topic_names[i].name : name;
    for (size_t i = 0; i < c->count; i++) {
        const struct node *first = node_first(c->answers[i].root, name);

        room += first ? first->parent->count : 0;
    }
    out.rows = ARENA_ARRAY(&c->arena, room, const struct node *);
    for (int is_connected = 0; is_connected <= 1; is_connected++) {
        for (size_t i = 0; i < c->count; i++) {
            for (const struct node *n = node_first(c->answers[i].root, name); n; n = n->next) {
                if (node_is_true(n, "connected") == is_connected)
                    out.rows[out.count++] = n;
            }
        }
    }
    return out;
}

static bool has_sentence(const struct problem_list *list, struct str sentence)
{
    for (size_t i = 0; i < list->count; i++) {
        if (str_ends(list->items[i], sentence))
            return true;
    }
    return false;
}

void peer_query_add_problems(struct peer_query *c, struct problems *p)
{
    for (size_t i = 0; c && i < c->count; i++) {
        const struct peer_query_answer *from = &c->answers[i];
        const struct node *code = node_first(from->root, "problemCodes");

        for (const struct node *n = node_first(from->root, "problems"); n && code;
             n = n->next, code = code->next) {
            if (!has_sentence(&p->problems, n->text))
                problems_add_reported(p, arena_str(&c->arena, code->text),
                                      arena_printf(&c->arena, "on %.*s: %.*s", STR_ARG(from->name),
                                                   STR_ARG(n->text)));
        }
        for (const struct node *n = node_first(from->root, "notes"); n; n = n->next) {
            if (!has_sentence(&p->notes, n->text))
                problems_note(p, "on %.*s: %.*s", STR_ARG(from->name), STR_ARG(n->text));
        }
    }
}

void peer_query_write_silent(const struct peer_query *c, struct json_writer *w)
{
    if (!peer_query_is_partial(c))
        return;
    json_array(w, "silentServers");
    for (size_t i = 0; i < c->count; i++) {
        if (c->answers[i].silence)
            json_str(w, NULL, c->answers[i].name);
    }
    json_end(w);
}

const char *peer_query_silence(const struct peer_query *c, struct str server_id)
{
    for (size_t i = 0; c && i < c->count; i++) {
        if (str_eq(c->answers[i].id, server_id))
            return c->answers[i].silence;
    }
    return NULL;
}
