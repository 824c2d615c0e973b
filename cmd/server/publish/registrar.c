/* The writer takes registrations in rounds, whose commits are deferred (store/store.h). The
 * registry in memory lacks a round until it is stored. So a registration that has a host, a service
 * or an account in common with an earlier one of the round waits for the next, unless both only add
 * instances. */
#include "cmd/server/publish/registrar.h"

#include "cmd/server/publish/presence.h"
#include "cmd/server/publish/registration.h"
#include "mesh/base/mem.h"
#include "mesh/format/json.h"
#include "mesh/format/json_writer.h"
#include "store/store.h"

#define ROUTE          "host.register"
#define ROUND_REQUESTS 400u
#define ROUND_LARGE    48u /* of them that need more than one row */

struct request {
    struct list_node link;
    struct peer_request *r;
};

struct round {
    struct map hosts;
    struct map names, changed_names; /* of services and accounts, in any namespace */
    unsigned large;
};

struct registrar {
    struct server_state *server;
    struct peer_route route;
    struct task task;
    struct timer timer;
    struct list_node waiting, queued; /* of struct request */
    struct store_wait turn;
    struct store_receipt receipt;
    bool is_busy; /* it waits for one of these two */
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

static bool meets(struct round *round, struct str name, bool changes, bool adds)
{
    bool has_met = map_get(changes ? &round->names : &round->changed_names, name) != NULL;

    if (adds)
        map_put(&round->names, name, round);
    if (adds && changes)
        map_put(&round->changed_names, name, round);
    return has_met;
}

/* Does the round have one of the names that the host has or asks for? With `adds`, it gets them. */
static bool meets_round(const struct server_state *s, struct round *round, struct str host_id,
                        const struct registration *g, bool changes, bool adds)
{
    size_t count;
    const struct registry_workload *old = registry_workloads_of(s->registry, host_id, &count);
    bool has_met = false;

    for (size_t i = 0; i < count; i++) {
        has_met |= meets(round, old[i].service, changes, adds);
        has_met |= meets(round, old[i].account, changes, adds);
    }
    for (size_t i = 0; i < g->service_count; i++) {
        const struct local_service *svc = &g->services[i];

        has_met |= meets(round, svc->name, changes, adds);
        has_met |= meets(round, svc->account.n ? svc->account : svc->name, changes, adds);
    }
    return has_met;
}

enum progress { PROGRESS_FAILED, PROGRESS_DONE, PROGRESS_QUEUED, PROGRESS_NEXT_ROUND };

static enum progress store_services(struct server_state *s, struct round *round, struct str host_id,
                                    const struct node *services, struct err *err)
{
    enum registry_need need = REGISTRY_NEEDS_NOTHING;
    enum progress progress = PROGRESS_QUEUED;
    struct registration g;
    bool changed;

    registration_init(&g);
    if (registration_judge(s, host_id, services, &g, &need, err))
        progress = PROGRESS_FAILED;
    else if (meets_round(s, round, host_id, &g, need == REGISTRY_NEEDS_MORE, false))
        progress = PROGRESS_NEXT_ROUND;
    else if (need == REGISTRY_NEEDS_NOTHING)
        progress = PROGRESS_DONE;
    else
        (void)meets_round(s, round, host_id, &g, need == REGISTRY_NEEDS_MORE, true);
    registration_done(&g);
    if (progress != PROGRESS_QUEUED)
        return progress;
    round->large += need == REGISTRY_NEEDS_MORE;
    registration_init(&g);
    if (registration_apply(s, host_id, services, &g, &changed, err))
        progress = PROGRESS_FAILED;
    registration_done(&g);
    return progress;
}

/* A new address is stored a round before the services, which are checked against the host's row. */
static enum progress store(struct server_state *s, struct round *round,
                           const struct peer_request *r, struct arena *a, struct err *err)
{
    const struct registry_host *h;
    struct str host_id, address;
    struct node *body;

    if (json_read(r->body, a, &body, err))
        return PROGRESS_FAILED;
    host_id = node_text(body, "host");
    address = node_text(body, "address");
    if (check_session(s, host_id, r->from, err))
        return PROGRESS_FAILED;
    if (map_put(&round->hosts, host_id, round))
        return PROGRESS_NEXT_ROUND;
    h = registry_host(s->registry, host_id);
    if (h && address.n > 0 && !str_eq(address, h->address))
        return registration_set_address(s, host_id, address, err) ? PROGRESS_FAILED
                                                                  : PROGRESS_NEXT_ROUND;
    return store_services(s, round, host_id, node_get(body, STR("services")), err);
}

static void take(struct registrar *all, struct round *round, struct request *q)
{
    enum progress progress;
    struct arena a;
    struct err err;

    arena_init(&a);
    progress = store(all->server, round, q->r, &a, &err);
    if (progress == PROGRESS_QUEUED) {
        list_remove(&q->link);
        list_push(&all->queued, &q->link);
    } else if (progress != PROGRESS_NEXT_ROUND) {
        answer(q, progress == PROGRESS_FAILED ? &err : NULL);
    }
    arena_done(&a);
}

static void end_round(struct store_receipt *receipt, const struct err *err)
{
    struct registrar *all = CONTAINER(receipt, struct registrar, receipt);

    while (!list_is_empty(&all->queued))
        answer(CONTAINER(all->queued.next, struct request, link), err);
    all->is_busy = false;
    if (!list_is_empty(&all->waiting))
        timer_in(&all->timer, 0);
}

static void begin_round(struct store_wait *turn, bool has_turn)
{
    struct registrar *all = CONTAINER(turn, struct registrar, turn);
    struct store *store = all->server->store;
    struct list_node *n = all->waiting.next;
    struct round round = {0};

    (void)has_turn; /* always */
    store_defer_begin(store);
    for (unsigned i = 0; i < ROUND_REQUESTS && round.large < ROUND_LARGE && n != &all->waiting;
         i++) {
        struct request *q = CONTAINER(n, struct request, link);

        n = n->next;
        take(all, &round, q);
    }
    if (store_confirm(store, &all->receipt, end_round))
        end_round(&all->receipt, NULL);
    store_defer_end(store);
    map_done(&round.hosts);
    map_done(&round.names);
    map_done(&round.changed_names);
}

static void run(struct task *t, unsigned notes)
{
    struct registrar *all = CONTAINER(t, struct registrar, task);

    (void)notes;
    if (all->is_busy)
        return;
    all->is_busy = true;
    if (store_take_turn(all->server->store, true, &all->turn, begin_round))
        begin_round(&all->turn, true);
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
    list_init(&all->queued);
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
    store_wait_cancel(&all->turn);
    store_receipt_cancel(&all->receipt);
    end_round(&all->receipt, &err);
    peers_remove_route(&all->route);
    timer_stop(&all->timer);
    task_forget(&all->task);
    mem_free(all);
}
