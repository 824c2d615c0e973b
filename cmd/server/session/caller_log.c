#include "cmd/server/session/caller_log.h"

#include "cmd/server/peers/peers.h"
#include "mesh/base/map.h"
#include "mesh/base/mem.h"
#include "mesh/format/json.h"
#include "mesh/format/json_writer.h"
#include "mesh/os/log.h"
#include "store/records/caller_rows.h"

#define ROUTE     "callers.add"
#define PAUSE_MS  100 /* before a batch, so that other work goes on */
#define RETRY_MS  10000
#define EXPIRE_MS 3600000

enum { NOTE_SEND = 1, NOTE_EXPIRE = 2 };

struct caller_log {
    struct server_state *server;
    struct map pending; /* pair -> int64_t *: the time of its last call */
    struct peer_route route;
    struct peer_call *call;
    struct job job;
    struct task task;
    struct timer send, expire;
    bool is_failing;
};

/* ---- on the writer ---- */

/* The body is an object that maps pairs to times. */
static int store_batch(struct store *store, struct str body, struct arena *a, struct err *err)
{
    struct caller_row calls[CALLER_BATCH];
    struct node *root;
    size_t count = 0;

    if (json_read(arena_str(a, body), a, &root, err))
        return -1;
    for (const struct node *n = root->first; n && count < COUNT(calls); n = n->next) {
        calls[count].pair = n->key;
        count += str_int(n->text, 0, INT64_MAX, &calls[count].last_ms);
    }
    return caller_rows_add(store, calls, count, err);
}

static void on_batch(struct peer_request *r)
{
    const struct server_state *s = r->owner;
    struct arena a;
    struct err err;

    arena_init(&a);
    if (store_batch(s->store, r->body, &a, &err))
        peer_refuse(r, &err);
    else
        peer_answer(r, STR_NONE);
    arena_done(&a);
}

static void expire(struct caller_log *log)
{
    const struct server_state *s = log->server;
    bool has_more = false;
    struct err err;

    if (caller_rows_expire(s->store, str_from(s->settings.trust_domain), loop_wall_ms(s->loop),
                           &has_more, &err)) {
        log_warn("old callers were not removed, will try again: %s", err.text);
        has_more = false;
    }
    timer_in(&log->expire, has_more ? PAUSE_MS : EXPIRE_MS);
}

static void start(void *arg)
{
    struct caller_log *log = arg;

    timer_in(&log->expire, RETRY_MS);
}

static void stop(void *arg)
{
    struct caller_log *log = arg;

    timer_stop(&log->expire);
}

/* ---- on every server ---- */

static void on_answer(void *arg, const struct peer_answer *answer)
{
    struct caller_log *log = arg;

    if (answer->err && !log->is_failing)
        log_warn("callers were not stored, will try again: %s", answer->err->text);
    log->is_failing = answer->err != NULL;
    log->call = NULL;
    timer_in(&log->send, log->is_failing ? RETRY_MS : PAUSE_MS);
}

/* A call stays pending until this server's copy of the store has it. */
static void send_batch(struct caller_log *log)
{
    const struct map_entry *e;
    struct buf body;
    struct json_writer w = json_writer(&body);
    size_t count = 0;

    buf_init(&body, PEERS_BODY_BYTES);
    json_object(&w, NULL);
    for (size_t i = 0; count < CALLER_BATCH && (e = map_each(&log->pending, &i));) {
        const int64_t *last_ms = e->value;

        if (caller_rows_is_new(log->server->store, e->key, *last_ms)) {
            json_key(&w, e->key);
            json_int(&w, NULL, *last_ms);
            count++;
        } else {
            mem_free(map_del(&log->pending, e->key));
        }
    }
    json_end(&w);
    if (count > 0)
        log->call = peers_call_writer(
            log->server->peers,
            &(struct peer_question){.route = ROUTE, .body = buf_str(&body), .follows = true},
            on_answer, log);
    buf_done(&body);
}

static void run(struct task *task, unsigned notes)
{
    struct caller_log *log = CONTAINER(task, struct caller_log, task);

    if ((notes & NOTE_SEND) && !log->call)
        send_batch(log);
    if ((notes & NOTE_EXPIRE) && log->job.is_running)
        expire(log);
}

void caller_log_add(struct caller_log *log, struct str pair, int64_t last_ms)
{
    int64_t *pending_ms = map_get(&log->pending, pair);

    if (log->pending.count == 0)
        task_wake(&log->task, NOTE_SEND);
    if (!pending_ms) {
        pending_ms = MEM_NEW(int64_t);
        map_put(&log->pending, pair, pending_ms);
    }
    *pending_ms = MAX(*pending_ms, last_ms);
}

struct caller_log *caller_log_new(struct server_state *s)
{
    struct caller_log *log = MEM_NEW(struct caller_log);

    log->server = s;
    map_init(&log->pending);
    task_init(&log->task, s->loop, run);
    timer_init(&log->send, &log->task, NOTE_SEND);
    timer_init(&log->expire, &log->task, NOTE_EXPIRE);
    log->route =
        (struct peer_route){.name = ROUTE, .run = on_batch, .owner = s, .needs_writer = true};
    peers_add_route(s->peers, &log->route);
    log->job = (struct job){.start = start, .stop = stop, .arg = log};
    jobs_add(&s->jobs, &log->job);
    return log;
}

void caller_log_free(struct caller_log *log)
{
    const struct map_entry *e;

    peers_cancel(log->call);
    peers_remove_route(&log->route);
    jobs_remove(&log->server->jobs, &log->job);
    timer_stop(&log->send);
    task_forget(&log->task);
    for (size_t i = 0; (e = map_each(&log->pending, &i));)
        mem_free(e->value);
    map_done(&log->pending);
    mem_free(log);
}
