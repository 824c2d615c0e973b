#include "cmd/modules/notify/server/notifier.h"

#include <unistd.h>

#include "cmd/modules/notify/server/receiver.h"
#include "cmd/server/api/dispatch/dispatch.h"
#include "cmd/server/peers/peers.h"
#include "mesh/base/backoff.h"
#include "mesh/base/mem.h"
#include "mesh/base/text.h"
#include "mesh/format/json.h"
#include "mesh/os/log.h"
#include "mesh/os/problems.h"
#include "store/records/registry.h"
#include "store/records/revision.h"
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
    struct fetch *fetch;
    struct problem *problem;
    unsigned failures; /* in a row */
    int64_t next_ms;
    bool is_sent; /* the receiver may have got the last request */
};

struct notifier {
    struct api *api;
    struct server_state *server;
    struct store_watch *watch;
    struct task task;
    struct timer timer;
    struct arena arena; /* of the receiver */
    struct receiver receiver;
    struct alerts alerts;
    struct serve_request *status; /* NULL unless it is being read */
    struct channel messages, heartbeats;
    int64_t observed_ms;
    bool is_sender, is_unsaved, has_old_settings;
};

enum { NOTE_ROUND = 1, NOTE_SETTINGS = 2 };

static int64_t round_ms(const struct notifier *n)
{
    return MIN(ROUND_MS, n->receiver.wait_ms / ROUNDS_PER_WAIT) +
           ROUND_HOST_MS * (int64_t)registry_host_count(n->server->registry);
}

static bool can_store(const struct server_state *s)
{
    return store_is_writer(s->store) && !store_is_stale(s->store);
}

/* ---- what the receiver knows ---- */

static int load(struct notifier *n)
{
    struct store_kv kv;
    struct node *list;
    struct arena a;
    struct err err;
    int rc;

    arena_init(&a);
    rc = store_get(n->server->store, STR(ALERTS_ROW), &a, &kv, &err);
    if (rc == 0 && kv.mod_seq > 0 && json_read(kv.value, &a, &list, &err) == 0)
        alerts_decode(&n->alerts, list);
    arena_done(&a);
    return rc;
}

/* After a failure, the next round tries again. */
static void save(struct notifier *n)
{
    struct store_result result;
    struct json_writer w;
    struct store_txn t;
    struct buf row;
    struct err err;

    if (!n->is_unsaved || !n->is_sender || !can_store(n->server))
        return;
    buf_init(&row, SIZE_MAX);
    w = json_writer(&row);
    alerts_encode(&n->alerts, &w);
    store_txn_init(&t);
    store_txn_put(&t, STR(ALERTS_ROW), buf_str(&row));
    n->is_unsaved = store_commit(n->server->store, &t, &result, &err) != 0;
    if (!n->is_unsaved)
        alerts_mark_stored(&n->alerts);
    store_txn_done(&t);
    buf_done(&row);
}

/* ---- sending ---- */

static void reset(struct channel *c)
{
    if (c->fetch)
        fetch_cancel(c->fetch);
    problem_clear(&c->problem);
    *c = (struct channel){0};
}

static void end_message(struct notifier *n, const struct err *err)
{
    struct channel *c = &n->messages;

    c->fetch = NULL;
    alerts_end_message(&n->alerts, !err);
    if (!err) {
        log_info("a notification was sent");
        reset(c);
        n->is_unsaved = true;
        save(n);
        return;
    }
    c->next_ms =
        loop_now_ms(n->server->loop) + MIN(round_ms(n) * (1 << MIN(c->failures, 16u)),
                                           c->is_sent ? NOTIFIER_PAUSE_MAX_MS : BACKOFF_OUTAGE_MS);
    if (++c->failures >= FAILURES_SHOWN)
        problem_raise(&c->problem, PROBLEM_NOTIFY_FAILED,
                      "a notification cannot be sent, and is tried again (%s): repair the receiver "
                      "or correct weft notify set, and run weft notify test",
                      err->text);
}

static void on_message_answer(void *arg, const struct fetch_answer *answer, const struct err *err)
{
    struct err why;

    end_message(arg, receiver_check_answer(answer, err, &why) ? &why : NULL);
}

static void end_heartbeat(struct channel *c, const struct err *err)
{
    c->fetch = NULL;
    c->failures = err ? c->failures + 1 : 0;
    if (!err)
        problem_clear(&c->problem);
    else if (c->failures >= FAILURES_SHOWN)
        problem_raise(&c->problem, PROBLEM_NOTIFY_HEARTBEAT,
                      "the heartbeat cannot be sent (%s): repair its receiver, or correct weft "
                      "notify set --heartbeat",
                      err->text);
}

static void on_heartbeat_answer(void *arg, const struct fetch_answer *answer, const struct err *err)
{
    struct err why;

    end_heartbeat(arg, receiver_check_answer(answer, err, &why) ? &why : NULL);
}

static void send_message(struct notifier *n)
{
    const struct message m = {n->receiver.format, str_from(n->server->settings.trust_domain)};
    struct channel *c = &n->messages;
    struct buf body;
    struct err err;

    if (c->fetch || loop_now_ms(n->server->loop) < c->next_ms)
        return;
    if (!alerts_choose(&n->alerts, n->receiver.wait_ms)) {
        reset(c);
        return;
    }
    buf_init(&body, SIZE_MAX);
    message_write(&m, &n->alerts, &body);
    c->is_sent = false;
    c->fetch = receiver_post(n->server->loop, n->receiver.url, m.format, buf_str(&body),
                             &c->is_sent, on_message_answer, n, &err);
    if (!c->fetch)
        end_message(n, &err);
    buf_done(&body);
}

static void send_heartbeat(struct notifier *n)
{
    const struct message m = {MESSAGE_ALERTMANAGER, str_from(n->server->settings.trust_domain)};
    struct channel *c = &n->heartbeats;
    struct loop *l = n->server->loop;
    struct buf body;
    struct err err;

    if (n->receiver.heartbeat_url.n == 0 || !n->is_sender || c->fetch ||
        loop_now_ms(l) < c->next_ms)
        return;
    c->next_ms = loop_now_ms(l) + MIN(HEARTBEAT_MS, n->receiver.wait_ms) - round_ms(n);
    buf_init(&body, SIZE_MAX);
    message_write_info(&m, STR("Watchdog"), STR("a server of weft is running"), loop_wall_ms(l),
                       &body);
    c->fetch = receiver_post(l, n->receiver.heartbeat_url, m.format, buf_str(&body), NULL,
                             on_heartbeat_answer, c, &err);
    if (!c->fetch)
        end_heartbeat(c, &err);
    buf_done(&body);
}

/* ---- rounds ---- */

static struct str describe_revision(const struct server_state *s, struct arena *a)
{
    struct revision_entry *latest;
    struct str text;
    struct buf time;
    struct err err;
    size_t count;

    if (revision_history(s->revisions, 0, 1, a, &latest, &count, &err) || count == 0)
        return STR_NONE;
    buf_init(&time, 64);
    time_format(&time, latest->at_ms, false);
    text = arena_printf(a, "the last change was revision %lld of %s", (long long)latest->revision,
                        buf_cstr(&time));
    buf_done(&time);
    return text;
}

/* A time in which the server did not run counts neither for a cause nor against it. */
static void observe(struct notifier *n, const struct node *status, struct arena *a)
{
    const int64_t now_ms = loop_now_ms(n->server->loop);
    struct causes causes = causes_of(status, a);

    alerts_observe(&n->alerts, &causes,
                   &(struct alerts_round){
                       .wall_ms = loop_wall_ms(n->server->loop),
                       .elapsed_ms = MIN(now_ms - n->observed_ms, round_ms(n) + ROUND_MS),
                       .wait_ms = n->receiver.wait_ms,
                       .revision = causes.first ? describe_revision(n->server, a) : STR_NONE,
                       .takes_new = n->is_sender});
    n->observed_ms = now_ms;
    map_done(&causes.silent_hosts);
}

static void on_status(void *arg, const struct http_head *answer, struct str body)
{
    struct notifier *n = arg;
    struct node *status;
    struct arena a;
    struct err err;

    n->status = NULL;
    arena_init(&a);
    if (answer->status == 200 && json_read(body, &a, &status, &err) == 0) {
        observe(n, status, &a);
        send_message(n);
        send_heartbeat(n);
    } else {
        problem_raise_on(STR("status"), PROBLEM_NOTIFY_FAILED,
                         "no notifications are sent, because the server cannot read its own "
                         "status: look at journalctl -u weft-server");
    }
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

static void follow_role(struct notifier *n)
{
    if (should_send(n->server) != n->is_sender) {
        stop(n);
        n->is_sender = !n->is_sender && load(n) == 0;
        n->observed_ms = loop_now_ms(n->server->loop);
    }
    if (!n->is_sender)
        alerts_hand_over(&n->alerts);
}

static int read_settings(struct notifier *n, struct err *err)
{
    struct receiver r;
    struct arena a;

    arena_init(&a);
    if (receiver_read(n->server->store, &a, &r, err)) {
        arena_done(&a);
        return -1;
    }
    if (!str_eq(r.url, n->receiver.url)) {
        stop(n);
        alerts_done(&n->alerts);
        n->is_sender = n->is_unsaved = false;
    }
    reset(&n->heartbeats);
    n->messages.next_ms = 0;
    arena_done(&n->arena);
    arena_init(&n->arena);
    arena_join(&n->arena, &a);
    n->receiver = r;
    return 0;
}

static void run(struct task *t, unsigned notes)
{
    struct notifier *n = CONTAINER(t, struct notifier, task);
    struct err err;

    n->has_old_settings =
        (n->has_old_settings || (notes & NOTE_SETTINGS)) && read_settings(n, &err);
    if (n->has_old_settings) {
        problem_raise_on(STR("settings"), PROBLEM_NOTIFY_FAILED,
                         "no notifications are sent (%s): run weft notify off, and set them again",
                         err.text);
        timer_in(&n->timer, ROUND_MS);
    } else if (n->receiver.url.n > 0) {
        timer_in(&n->timer, round_ms(n));
        follow_role(n);
        save(n);
        if (!n->status && (n->is_sender || n->alerts.by_key.count > 0))
            read_status(n);
    }
}

static void on_settings(void *arg, const struct store_event *events, size_t count, int64_t seq)
{
    (void)events;
    (void)count;
    (void)seq;
    task_wake(&((struct notifier *)arg)->task, NOTE_SETTINGS);
}

struct notifier *notifier_new(struct api *api, struct err *err)
{
    struct notifier *n = MEM_NEW(struct notifier);

    n->api = api;
    n->server = api->server;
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

void notifier_free(struct notifier *n)
{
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
    n->messages.next_ms = 0;
    problem_clear(&n->messages.problem);
    task_wake(&n->task, NOTE_ROUND);
}
