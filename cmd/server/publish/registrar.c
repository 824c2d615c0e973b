#include "cmd/server/publish/registrar.h"

#include "cmd/server/publish/presence.h"
#include "cmd/server/publish/registration.h"
#include "mesh/base/mem.h"
#include "mesh/format/json.h"
#include "mesh/format/json_writer.h"
#include "store/store.h"

#define ROUTE         "host.register"
#define BATCH_ROWS    100u
#define BATCH_BYTES   (200u << 10) /* leaves room for one more row of the largest size */
#define TURN_REQUESTS 400u
#define TURN_COMMITS  4u /* each blocks the loop */

struct request {
    struct list_node link;
    struct peer_request *r;
};

struct registrar {
    struct server_state *server;
    struct peer_route route;
    struct task task;
    struct timer timer;
    struct list_node waiting, batched; /* of struct request */
    struct map batched_hosts;
    struct store_txn batch;
    unsigned commits; /* in this turn */
};

bool registrar_is_needed(const struct server_state *s)
{
    return store_is_shared(s->store) || !store_is_writer(s->store);
}

struct peer_call *registrar_call(struct server_state *s, const struct registrar_request *request,
                                 peer_done_fn *done, void *arg)
{
    struct peer_call *call;
    struct buf b;
    struct json_writer w = json_writer(&b);

    presence_report(s->presences); /* the writer must know the session first */
    buf_init(&b, PEERS_BODY_BYTES);
    json_object(&w, NULL);
    json_str(&w, "host", request->host_id);
    json_str_if(&w, "address", request->address);
    json_raw(&w, "services", request->services.n ? request->services : STR("[]"));
    json_end(&w);
    call = peers_call_writer(
        s->peers, &(struct peer_question){.route = ROUTE, .body = buf_str(&b), .follows = true},
        done, arg);
    buf_done(&b);
    return call;
}

/* ---- on the writer ---- */

static void answer(struct request *q, const struct err *err)
{
    struct peer_request *r = q->r;

    list_remove(&q->link);
    mem_free(q);
    r->on_gone = NULL;
    if (err)
        peer_refuse(r, err);
    else
        peer_answer(r, STR_NONE);
}

static void commit_batch(struct registrar *all)
{
    struct store_result result;
    struct err err;
    int rc;

    if (all->batch.op_count == 0)
        return;
    all->commits++;
    rc = store_commit(all->server->store, &all->batch, &result, &err);
    store_txn_clear(&all->batch);
    map_done(&all->batched_hosts);
    while (!list_is_empty(&all->batched))
        answer(CONTAINER(all->batched.next, struct request, link), rc ? &err : NULL);
}

static int check_session(const struct server_state *s, struct str host_id, struct str from,
                         struct err *err)
{
    struct str server = presence_server_of(s->presences, host_id);

    if (!presence_is_complete(s->presences))
        return err_set(err, ERR_IO, "the writer has just been elected");
    if (server.n > 0 && !str_eq(server, from))
        return err_set(err, ERR_CONFLICT, "the host has an older session with another server");
    return 0;
}

static int store_alone(struct registrar *all, const struct node *body, struct err *err)
{
    struct str host_id = node_text(body, "host");
    struct registration g;
    bool changed;
    int rc;

    commit_batch(all);
    all->commits++;
    registration_init(&g);
    rc = registration_set_address(all->server, host_id, node_text(body, "address"), err);
    if (rc == 0)
        rc = registration_apply(all->server, host_id, node_get(body, STR("services")), &g, &changed,
                                err);
    registration_done(&g);
    return rc;
}

/* With REGISTRY_NEEDS_ROW, the request is in the batch. */
static int store(struct registrar *all, const struct peer_request *r, struct arena *a,
                 enum registry_need *need, struct err *err)
{
    struct registration g;
    struct str host_id;
    struct node *body;
    int rc = 0;

    if (json_read(r->body, a, &body, err))
        return -1;
    host_id = node_text(body, "host");
    if (check_session(all->server, host_id, r->from, err))
        return -1;
    if (map_get(&all->batched_hosts, host_id) || all->batch.op_count >= BATCH_ROWS ||
        all->batch.bytes >= BATCH_BYTES)
        commit_batch(all);
    *need = REGISTRY_NEEDS_MORE;
    registration_init(&g);
    if (node_text(body, "address").n == 0)
        rc = registration_judge(all->server, host_id, node_get(body, STR("services")), &g,
                                &all->batch, need, err);
    registration_done(&g);
    if (rc == 0 && *need == REGISTRY_NEEDS_ROW)
        map_put(&all->batched_hosts, host_id, all);
    return rc == 0 && *need == REGISTRY_NEEDS_MORE ? store_alone(all, body, err) : rc;
}

static void take(struct registrar *all, struct request *q)
{
    enum registry_need need = REGISTRY_NEEDS_NOTHING;
    struct arena a;
    struct err err;

    arena_init(&a);
    if (store(all, q->r, &a, &need, &err)) {
        answer(q, &err);
    } else if (need == REGISTRY_NEEDS_ROW) {
        list_remove(&q->link);
        list_push(&all->batched, &q->link);
    } else {
        answer(q, NULL);
    }
    arena_done(&a);
}

static void run(struct task *t, unsigned notes)
{
    struct registrar *all = CONTAINER(t, struct registrar, task);

    (void)notes;
    all->commits = 0;
    for (unsigned i = 0;
         i < TURN_REQUESTS && all->commits < TURN_COMMITS && !list_is_empty(&all->waiting); i++)
        take(all, CONTAINER(all->waiting.next, struct request, link));
    commit_batch(all);
    if (!list_is_empty(&all->waiting))
        timer_in(&all->timer, 0);
}

static void on_gone(struct peer_request *r)
{
    struct request *q = r->user;

    list_remove(&q->link);
    mem_free(q);
}

/* The timer lets this turn read the requests of all servers first. */
static void on_request(struct peer_request *r)
{
    struct registrar *all = r->owner;
    struct request *q = MEM_NEW(struct request);

    q->r = r;
    r->user = q;
    r->on_gone = on_gone;
    list_push(&all->waiting, &q->link);
    if (all->timer.at_ms == 0)
        timer_in(&all->timer, 0);
}

struct registrar *registrar_new(struct server_state *s)
{
    struct registrar *all = MEM_NEW(struct registrar);

    all->server = s;
    all->route =
        (struct peer_route){.name = ROUTE, .run = on_request, .owner = all, .needs_writer = true};
    peers_add_route(s->peers, &all->route);
    task_init(&all->task, s->loop, run);
    timer_init(&all->timer, &all->task, 1);
    list_init(&all->waiting);
    list_init(&all->batched);
    map_init(&all->batched_hosts);
    store_txn_init(&all->batch);
    return all;
}

void registrar_free(struct registrar *all)
{
    struct err err;

    if (!all)
        return;
    (void)err_set(&err, ERR_IO, "the writer stops");
    while (!list_is_empty(&all->waiting))
        answer(CONTAINER(all->waiting.next, struct request, link), &err);
    peers_remove_route(&all->route);
    timer_stop(&all->timer);
    task_forget(&all->task);
    map_done(&all->batched_hosts);
    store_txn_done(&all->batch);
    mem_free(all);
}
