#include "cmd/modules/notify/server/notifier.h"

#include <unistd.h>

#include "cmd/modules/notify/server/message.h"
#include "cmd/modules/notify/server/receiver.h"
#include "cmd/server/api/dispatch/dispatch.h"
#include "cmd/server/peers/peers.h"
#include "cmd/server/upkeep/expiries.h"
#include "mesh/base/backoff.h"
#include "mesh/base/mem.h"
#include "mesh/format/json.h"
#include "mesh/os/problems.h"
#include "store/records/registry.h"
#include "store/store.h"

#define ROUND_MS        5000
#define ROUNDS_PER_WAIT 10 /* at least */
#define ROUND_HOST_MS   10 /* is added for each host */
#define HEARTBEAT_MS    60000
#define FAILURES_SHOWN  3u /* in a row, which make a problem */
/* Limit (Telemetry): Pause before a notification is repeated that the receiver has not accepted.
 * If exceeded: It doubles no further. */
#define NOTIFIER_PAUSE_MAX_MS 300000

/* The requests to one URL, one at a time. */
struct channel {
    struct delivery delivery;
    struct problem *problem;
    struct backoff retry;
    int64_t next_ms;
};

struct notifier {
    struct api *api;
    struct server_state *server;
    struct store_watch *watch;
    struct task task;
    struct timer timer;
    struct arena arena; /* of one round */
    struct receiver receiver;
    uint64_t url_hash; /* of the receiver that the alerts are for */
    struct alerts alerts;
    struct serve_request *status; /* NULL unless it is being read */
    struct channel messages, heartbeats;
    int64_t observed_ms;
    bool is_sender, is_unsaved;
};

enum { NOTE_ROUND = 1, NOTE_SETTINGS = 2 };

static int64_t round_ms(const struct notifier *n)
{
    return MIN(ROUND_MS, n->receiver.wait_ms / ROUNDS_PER_WAIT) +
           ROUND_HOST_MS * (int64_t)registry_host_count(n->server->registry);
}

/* ---- what the receiver knows ---- */

static bool can_store(const struct server_state *s)
{
    return store_is_writer(s->store) && !store_is_stale(s->store);
}

static int load(struct notifier *n)
{
    struct store_kv kv;
    struct node *stored;
    struct err err;

    if (store_get(n->server->store, STR(ALERTS_ROW), &n->arena, &kv, &err))
        return -1;
    if (kv.mod_seq > 0 && json_read(kv.value, &n->arena, &stored, &err) == 0)
        alerts_decode(&n->alerts, stored);
    return 0;
}

static int save(struct notifier *n)
{
    struct store_result result;
    struct json_writer w;
    struct store_txn t;
    struct buf row;
    struct err err;
    int rc;

    buf_init(&row, SIZE_MAX);
    w = json_writer(&row);
    alerts_encode(&n->alerts, &w);
    store_txn_init(&t);
    store_txn_put(&t, STR(ALERTS_ROW), buf_str(&row));
    rc = store_commit(n->server->store, &t, &result, &err);
    store_txn_done(&t);
    buf_done(&row);
    return rc ? rc : load(n);
}

/* ---- sending ---- */

static void reset(struct channel *c)
{
    if (c->delivery.fetch)
        fetch_cancel(c->delivery.fetch);
    c->delivery.fetch = NULL;
    c->next_ms = 0;
    backoff_reset(&c->retry);
    problem_clear(&c->problem);
}

static void on_message_done(struct delivery *d, const struct err *err)
{
    struct notifier *n = d->owner;
    struct channel *c = &n->messages;

    alerts_end_message(&n->alerts, !err);
    if (!err) {
        reset(c);
        n->is_unsaved = true;
        task_wake(&n->task, NOTE_ROUND);
        return;
    }
    /* A server that reaches neither etcd nor the receiver is probably the one that is cut off. An
     * early retry would deliver its view just when its network is back. */
    c->retry.first_ms = can_store(n->server) ? round_ms(n) : NOTIFIER_PAUSE_MAX_MS;
    c->retry.max_ms = NOTIFIER_PAUSE_MAX_MS;
    c->next_ms = loop_now_ms(n->server->loop) + backoff_next_ms(&c->retry);
    if (c->retry.failures >= FAILURES_SHOWN)
        problem_raise(&c->problem, PROBLEM_NOTIFY_FAILED,
                      "a notification cannot be sent, and is tried again (%s): repair the receiver "
                      "or correct weft notify set, and run weft notify test",
                      err->text);
}

static void on_heartbeat_done(struct delivery *d, const struct err *err)
{
    struct channel *c = CONTAINER(d, struct channel, delivery);

    c->retry.failures = err ? c->retry.failures + 1 : 0;
    if (!err)
        problem_clear(&c->problem);
    else if (c->retry.failures >= FAILURES_SHOWN)
        problem_raise(&c->problem, PROBLEM_NOTIFY_HEARTBEAT,
                      "the heartbeat cannot be sent (%s): repair its receiver, or correct weft "
                      "notify set --heartbeat",
                      err->text);
}

static bool is_ready(const struct channel *c, int64_t now_ms)
{
    return !c->delivery.fetch && now_ms >= c->next_ms;
}

static void send_all(struct notifier *n, struct str time, struct arena *a)
{
    const struct receiver *r = &n->receiver;
    struct loop *l = n->server->loop;

    if (r->heartbeat.n > 0 && n->is_sender && is_ready(&n->heartbeats, loop_now_ms(l))) {
        n->heartbeats.next_ms = loop_now_ms(l) + MIN(HEARTBEAT_MS, r->wait_ms) - round_ms(n);
        delivery_start(&n->heartbeats.delivery, l, r->heartbeat,
                       message_of_info(STR("Watchdog"), STR("a server of weft is running"),
                                       n->server->settings.trust_domain, time, false, a),
                       a);
    }
    if (!is_ready(&n->messages, loop_now_ms(l)))
        return;
    if (alerts_choose(&n->alerts, r->wait_ms))
        delivery_start(&n->messages.delivery, l, r->url,
                       message_of_alerts(&n->alerts, receiver_takes_text(r), a), a);
    else
        reset(&n->messages);
}

/* ---- rounds ---- */

/* A time in which the server did not run counts neither for a cause nor against it. */
static void observe(struct notifier *n, const struct node *status, struct arena *a)
{
    const int64_t now_ms = loop_now_ms(n->server->loop);
    const struct alerts_round round = {.time = expiry_time(a, loop_wall_ms(n->server->loop)),
                                       .elapsed_ms =
                                           1 + MIN(now_ms - n->observed_ms, round_ms(n) + ROUND_MS),
                                       .wait_ms = n->receiver.wait_ms,
                                       .is_replaced = !n->is_sender};
    struct causes causes = causes_of(status, a);

    n->observed_ms = now_ms;
    alerts_observe(&n->alerts, &causes, &round);
    causes_done(&causes);
    send_all(n, round.time, a);
}

static void on_status(void *arg, const struct http_head *answer, struct str body)
{
    struct notifier *n = arg;
    struct node *status;
    struct arena a;
    struct err err;

    n->status = NULL;
    arena_init(&a);
    if (answer->status == 200 && json_read(body, &a, &status, &err) == 0)
        observe(n, status, &a);
    else
        problem_raise_on(STR("status"), PROBLEM_NOTIFY_FAILED,
                         "no notifications are sent, because the server cannot read its own "
                         "status: look at journalctl -u weft-server");
    arena_done(&a);
}

/* Ask as weft status does, so that the answer covers the hosts of all servers. */
static void read_status(struct notifier *n)
{
    static const struct request_origin viewer = {.local.role = ROLE_VIEW};
    struct arena *a;
    struct serve_request *r = serve_relayed_new(n->server->loop, on_status, n, &a);
    struct http_head *head = ARENA_NEW(a, struct http_head);

    http_head_init(head, a, true);
    r->method = head->method = STR("GET");
    r->path = head->path = STR("/v1/status");
    r->head = head;
    r->uid = geteuid();
    r->origin = &viewer;
    r->owner = n->api;
    n->status = r;
    api_dispatch(r);
}

static bool should_send(const struct server_state *s)
{
    if (can_store(s))
        return true;
    if (!store_is_stale(s->store) && store_writer(s->store))
        return false;
    for (size_t i = 1; i < peers_count(s->peers); i++) {
        const struct peer_server *x = peers_at(s->peers, i);

        if (x->is_reachable &&
            (!x->status.is_stale || str_cmp(x->id, peers_at(s->peers, 0)->id) < 0))
            return false;
    }
    return true;
}

static void stop(struct notifier *n)
{
    if (n->status)
        serve_relayed_cancel(n->status);
    n->status = NULL;
    reset(&n->messages);
    reset(&n->heartbeats);
    alerts_end_message(&n->alerts, false);
}

static void run(struct task *t, unsigned notes)
{
    struct notifier *n = CONTAINER(t, struct notifier, task);
    struct err err;

    arena_done(&n->arena);
    arena_init(&n->arena);
    if (receiver_read(n->server->store, &n->arena, &n->receiver, &err)) {
        problem_raise_on(STR("settings"), PROBLEM_NOTIFY_FAILED,
                         "no notifications are sent (%s): run weft notify set URL again", err.text);
        timer_in(&n->timer, ROUND_MS);
    }
    if (str_hash(n->receiver.url) != n->url_hash) { /* a new receiver knows nothing */
        stop(n);
        alerts_done(&n->alerts);
        n->url_hash = str_hash(n->receiver.url);
        n->is_sender = n->is_unsaved = false;
    }
    if (n->receiver.url.n == 0)
        return;
    if (notes & NOTE_SETTINGS) {
        reset(&n->heartbeats);
        n->messages.next_ms = 0;
    }
    if (should_send(n->server) != n->is_sender) {
        stop(n);
        n->is_sender = !n->is_sender && load(n) == 0;
        n->observed_ms = loop_now_ms(n->server->loop);
    }
    if (n->is_unsaved && n->is_sender && can_store(n->server))
        n->is_unsaved = save(n) != 0;
    timer_in(&n->timer, round_ms(n));
    if (!n->status && (n->is_sender || n->alerts.by_key.count > 0))
        read_status(n);
}

static void on_settings(void *arg, const struct store_event *events, size_t count, int64_t seq)
{
    (void)events;
    (void)count;
    (void)seq;
    task_wake(&((struct notifier *)arg)->task, NOTE_SETTINGS);
}

void *notifier_new(struct api *api, struct err *err)
{
    struct notifier *n = MEM_NEW(struct notifier);

    n->api = api;
    n->server = api->server;
    n->messages.delivery = (struct delivery){.done = on_message_done, .owner = n};
    n->heartbeats.delivery = (struct delivery){.done = on_heartbeat_done};
    arena_init(&n->arena);
    task_init(&n->task, n->server->loop, run);
    timer_init(&n->timer, &n->task, NOTE_ROUND);
    n->watch = store_watch_open(n->server->store, STR(RECEIVER_ROW), 0, on_settings, n, err);
    if (!n->watch) {
        notifier_free(n);
        return NULL;
    }
    task_wake(&n->task, NOTE_SETTINGS);
    return n;
}

void notifier_free(void *notifier)
{
    struct notifier *n = notifier;

    stop(n);
    store_watch_close(n->watch);
    timer_stop(&n->timer);
    task_forget(&n->task);
    alerts_done(&n->alerts);
    arena_done(&n->arena);
    mem_free(n);
}

void notifier_retry(struct notifier *n)
{
    problem_clear(&n->messages.problem);
    if (n->messages.retry.failures > 0 || n->heartbeats.retry.failures > 0)
        task_wake(&n->task, NOTE_SETTINGS);
}
