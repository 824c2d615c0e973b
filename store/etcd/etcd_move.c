/* The claim is the epoch and a random number. Every transaction of the move is guarded by it and
 * replaces it, so none applies twice or late, whether of this move or of one that was cut short. */
#include "store/etcd/etcd_move.h"

#include "mesh/base/map.h"
#include "mesh/base/mem.h"
#include "mesh/base/random.h"
#include "store/etcd/etcd_parts.h"

#define BATCH_BYTES (1u << 20)
#define PAGE_ROWS   1000u
#define REST_ROWS   (4 * STORE_TXN_OPS) /* so few changed rows are sent without the loop */
#define CONTACT_MS  6000                /* for the first answer */
#define PATIENCE_MS 30000               /* for every other */
#define TICK_MS     200

enum phase {
    PHASE_LOOKING, /* at the summary */
    PHASE_CLAIMING,
    PHASE_COPYING,
    PHASE_DONE,
};

struct etcd_move {
    struct etcd_move_options options;
    struct arena arena;
    struct layout layout;
    struct etcd_client *client;
    struct task task;
    struct watch news;
    struct timer timer;
    enum phase phase;
    struct etcd_call *call;
    int64_t deadline_ms;
    struct str claim; /* that etcd has when the call has succeeded */
    struct store_watch *watch;
    struct map unsent; /* keys */
    struct str after;  /* the keys up to this one are sent or in `unsent` */
    bool has_all_keys;
};

static void on_change(void *arg, const struct store_event *events, size_t count, int64_t seq)
{
    struct etcd_move *m = arg;

    (void)seq; /* the row is read when it is sent */
    for (size_t i = 0; i < count; i++)
        (void)map_put(&m->unsent, events[i].key, m);
}

/* Ends the transaction with the next claim, and frees it. */
static void send_txn(struct etcd_move *m, struct buf *txn, struct arena *a)
{
    struct str key = layout_key(&m->layout, LAYOUT_MOVING, STR_NONE, a);
    uint64_t random;

    random_bytes(&random, sizeof(random));
    str_free(m->claim);
    m->claim = str_copy(
        arena_printf(a, "%s %016llx", store_epoch(m->options.store), (unsigned long long)random));
    etcd_then_put(txn, key, m->claim, 0);
    etcd_else_range(txn, (struct etcd_span){.key = key}, 0);
    m->call = etcd_call_start(m->client, ETCD_TXN, buf_str(txn));
    m->deadline_ms = etcd_now_ms() + PATIENCE_MS;
    buf_done(txn);
}

/* ---- the prefix ---- */

static int in_use(const struct etcd_move *m, struct err *err)
{
    const char *prefix = m->options.settings.prefix;

    return err_set(
        err, ERR_CONFLICT,
        "the prefix %s is in use in etcd: name another with "
        "--prefix, or, if nothing needs those keys, delete them (etcdctl del --prefix %s/)",
        prefix, prefix);
}

/* What a move of this database has left behind is taken over. */
static void claim(struct etcd_move *m, const struct layout_summary *s, struct arena *a)
{
    const struct layout *l = &m->layout;
    struct buf txn;

    buf_init(&txn, ETCD_REQUEST_MAX);
    if (s->sealed_last.n == 0 && str_starts(s->moving, str_from(store_epoch(m->options.store)))) {
        etcd_if_value(&txn, layout_key(l, LAYOUT_MOVING, STR_NONE, a), s->moving);
        etcd_then_delete(&txn, layout_span(l, LAYOUT_DATA, STR_NONE, a));
    } else {
        etcd_if_absent(&txn, layout_span(l, "", STR_NONE, a));
    }
    m->phase = PHASE_CLAIMING;
    send_txn(m, &txn, a);
}

static int take_summary(struct etcd_move *m, const struct etcd_reply *reply, struct arena *a,
                        struct err *err)
{
    struct store *store = m->options.store;
    struct layout_summary s;

    layout_read_summary(&m->layout, reply, a, &s);
    if (!store_is_shared(store)) {
        claim(m, &s, a);
        return 0;
    }
    if (!s.has_last || strcmp(s.last.epoch, store_epoch(store)) != 0)
        return err_set(err, ERR_CONFLICT,
                       "this server uses etcd already, and its mesh is not at %s of these members: "
                       "to move the mesh, run weft server move --to sqlite first",
                       m->options.settings.prefix);
    m->phase = PHASE_DONE;
    return 0;
}

/* ---- the rows ---- */

static int note_next_keys(struct etcd_move *m, struct arena *a, struct err *err)
{
    struct store_range range = {.after = m->after, .limit = PAGE_ROWS, .keys_only = true};
    struct store_kv *rows;
    size_t count;
    bool more;

    if (store_list(m->options.store, &range, a, &rows, &count, &more, err))
        return -1;
    for (size_t i = 0; i < count; i++)
        (void)map_put(&m->unsent, rows[i].key, m);
    m->has_all_keys = !more;
    if (more)
        m->after = arena_str(&m->arena, rows[count - 1].key);
    return 0;
}

static int send_rows(struct etcd_move *m, struct arena *a, struct err *err)
{
    const struct layout *l = &m->layout;
    struct map_entry *e;
    size_t count = 0;
    struct buf txn;

    buf_init(&txn, ETCD_REQUEST_MAX);
    etcd_if_value(&txn, layout_key(l, LAYOUT_MOVING, STR_NONE, a), m->claim);
    for (size_t i = 0; count < STORE_TXN_OPS && (e = map_each(&m->unsent, &i)); count++) {
        struct store_kv kv;

        if (store_get(m->options.store, e->key, a, &kv, err)) {
            buf_done(&txn);
            return -1;
        }
        if (count > 0 && txn.n + kv.value.n > BATCH_BYTES)
            break;
        if (kv.mod_seq)
            layout_put_row(l,
                           &(struct store_event){false, kv.key, kv.value, kv.mod_seq, kv.create_seq,
                                                 kv.version},
                           &txn);
        else
            etcd_then_delete(&txn,
                             (struct etcd_span){.key = layout_key(l, LAYOUT_DATA, kv.key, a)});
        (void)map_del(&m->unsent, kv.key);
    }
    send_txn(m, &txn, a);
    return 0;
}

static int become_copy(struct etcd_move *m, struct err *err)
{
    const struct etcd_move_options *o = &m->options;
    struct layout_last last = {.seq = store_seq(o->store)};

    str_fit(last.epoch, sizeof(last.epoch), str_from(store_epoch(o->store)));
    random_bytes(&last.id, sizeof(last.id));
    random_bytes(&last.term, sizeof(last.term));
    if (etcd_sum_rows(o->store, &m->layout, &last.sum, err) || o->keep_key(o->arg, &o->key, err) ||
        etcd_enter(o->store, &o->settings, o->id, m->claim, &last, 0, err))
        return -1;
    m->phase = PHASE_DONE;
    return 0;
}

/* A guard that finds the new claim has failed because an earlier try succeeded. */
static int take_txn(struct etcd_move *m, const struct etcd_reply *reply, struct arena *a,
                    struct err *err)
{
    if (!reply->succeeded && !(reply->count == 1 && str_eq(reply->kvs[0].value, m->claim)))
        return in_use(m, err);
    m->phase = PHASE_COPYING;
    if (!m->has_all_keys && m->unsent.count < PAGE_ROWS && note_next_keys(m, a, err))
        return -1;
    return m->unsent.count > 0 ? send_rows(m, a, err) : become_copy(m, err);
}

/* ---- the step ---- */

static int step(struct etcd_move *m, struct err *err)
{
    const struct etcd_answer *answer = etcd_call_answer(m->call);
    bool is_looking = m->phase == PHASE_LOOKING;
    struct etcd_call *answered = m->call;
    struct etcd_reply reply;
    struct fault refusal = {0};
    struct arena a;
    int rc = -1;

    if (!answer) {
        etcd_client_explain(m->client, err);
        return etcd_now_ms() >= m->deadline_ms || (is_looking && err->code == ERR_DENIED) ? -1 : 0;
    }
    m->call = NULL;
    arena_init(&a);
    if (answer->status == ETCD_OK &&
        (is_looking ? etcd_read_range : etcd_read_txn)(answer->text, &a, &reply)) {
        rc = is_looking ? take_summary(m, &reply, &a, err) : take_txn(m, &reply, &a, err);
    } else {
        etcd_fault_of_answer(&refusal, &m->options.settings, answer);
        *err = refusal.why;
    }
    arena_done(&a);
    etcd_call_end(&answered);
    return rc;
}

static bool is_nearly_done(const struct etcd_move *m)
{
    return m->phase == PHASE_COPYING && m->has_all_keys && m->unsent.count <= REST_ROWS;
}

/* While the loop stands no row changes, so the move ends even under constant writes. */
static void run(struct task *t, unsigned notes)
{
    struct etcd_move *m = CONTAINER(t, struct etcd_move, task);
    int64_t until = etcd_now_ms() + ETCD_COMMIT_MS;
    struct err err;
    int rc;

    (void)notes;                          /* everything is looked at */
    (void)etcd_client_wait(m->client, 0); /* only resets the descriptor */
    if (m->phase == PHASE_DONE)
        return;
    if (!etcd_call_answer(m->call))
        until = 0; /* etcd is slow: the loop does not wait for it */
    rc = step(m, &err);
    while (rc == 0 && is_nearly_done(m) && etcd_client_wait(m->client, until))
        rc = step(m, &err);
    timer_in(&m->timer, TICK_MS);
    if (rc == 0 && m->phase != PHASE_DONE)
        return;
    m->phase = PHASE_DONE;
    m->options.done(m->options.arg, rc ? &err : NULL);
}

struct etcd_move *etcd_move_start(const struct etcd_move_options *o, struct err *err)
{
    struct etcd_client *client = etcd_client_start(o->transport, &o->settings, err);
    struct etcd_move *m;

    if (!client)
        return NULL;
    m = MEM_NEW(struct etcd_move);
    m->client = client;
    m->options = *o;
    arena_init(&m->arena);
    m->options.settings = etcd_settings_copy(&o->settings, &m->arena);
    m->options.id = o->id ? arena_str(&m->arena, str_from(o->id)).p : NULL;
    m->layout = (struct layout){str_from(m->options.settings.prefix), o->key};
    map_init(&m->unsent);
    task_init(&m->task, o->loop, run);
    timer_init(&m->timer, &m->task, 1);
    timer_in(&m->timer, TICK_MS);
    watch_init(&m->news, &m->task, etcd_client_fd(client), 1, 0);
    watch_want(&m->news, true, false);
    m->call = etcd_read_summary(client, &m->layout);
    m->deadline_ms = etcd_now_ms() + CONTACT_MS;
    m->watch = store_watch_open(o->store, STR_NONE, 0, on_change, m, err);
    if (m->watch)
        return m;
    etcd_move_free(m);
    return NULL;
}

void etcd_move_free(struct etcd_move *m)
{
    if (!m)
        return;
    store_watch_close(m->watch);
    etcd_call_end(&m->call);
    (void)watch_detach(&m->news); /* the client closes it */
    timer_stop(&m->timer);
    task_forget(&m->task);
    etcd_client_stop(m->client);
    map_done(&m->unsent);
    str_free(m->claim);
    arena_done(&m->arena);
    mem_free(m);
}
