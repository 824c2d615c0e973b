/* Deferred commits (store.h).
 *
 * The compares of a commit are tested at once, against the copy as the queue will leave it. Its
 * operations then join the newest group, where they replace earlier ones of the same key. A group
 * is sent as one guarded transaction when the one before it has been applied. Each group was built
 * on those before it, so if one fails, or another writer's transaction arrives, all of them fail.
 *
 * A commit that is not deferred waits for the queue, and is a transaction of its own.
 */
#include "store/etcd/etcd_parts.h"

#include "mesh/base/map.h"
#include "mesh/base/mem.h"

#define ROOM_GROUPS   3u  /* with so many, store_take_turn lets nobody pass */
#define SPARE_OPS     8u  /* are left for the further commits of a scope */
#define TURNS_AT_ONCE 32u /* in one turn of the loop */

struct group {
    struct list_node link;
    struct store_txn txn;
    struct list_node receipts;
    bool continues; /* the scope of its first commit began in an earlier group */
    struct err err; /* once it has ended */
};

static struct etcd_store *store_of(struct store_engine *engine)
{
    return CONTAINER(engine, struct etcd_store, engine);
}

static struct group *group_at(struct list_node *n)
{
    return CONTAINER(n, struct group, link);
}

static struct group *group_new(struct commit_queue *q)
{
    struct group *g = MEM_NEW(struct group);

    store_txn_init(&g->txn);
    list_init(&g->receipts);
    list_push(&q->groups, &g->link);
    q->count++;
    return g;
}

/* ---- the end of groups ---- */

static struct group *end_first(struct etcd_store *e)
{
    struct commit_queue *q = &e->queue;
    struct group *g = group_at(q->groups.next);

    if (q->sent_ms)
        e->counts.commit_ms += (uint64_t)(etcd_now_ms() - q->sent_ms);
    list_remove(&g->link);
    list_push(&q->ended, &g->link);
    q->count--;
    q->holds_turns &= q->count > 0;
    q->sent_ms = 0;
    timer_in(&q->timer, 0);
    return g;
}

/* `err` is the fate of the first group. The others were never sent. */
static void fail_all(struct etcd_store *e, const struct err *err)
{
    for (bool is_first = true; e->queue.count > 0; is_first = false) {
        struct group *g = end_first(e);

        if (g->continues && (!is_first || err->code != ERR_UNKNOWN))
            etcd_set_unknown(&g->err, "etcd has not taken all of it");
        else if (is_first || err->code != ERR_UNKNOWN)
            g->err = *err;
        else
            (void)err_set(&g->err, ERR_IO,
                          "nothing was changed: etcd has not confirmed an earlier change; see "
                          "weft status");
    }
}

void etcd_queue_fail(struct etcd_store *e, const char *why)
{
    struct err err;

    if (e->queue.sent_ms)
        etcd_set_unknown(&err, why);
    else
        (void)err_set(&err, ERR_IO, "nothing was changed: %s", why);
    fail_all(e, &err);
}

void etcd_queue_follow(struct etcd_store *e)
{
    struct commit_queue *q = &e->queue;

    if (q->sent_ms && q->sent_id == e->copy.id) {
        e->current_ms = MAX(e->current_ms, q->sent_ms); /* the guard is as good as a barrier */
        (void)end_first(e);
        task_wake(&e->task, 1);
    } else if (q->count > 0) {
        etcd_queue_fail(e, "this server is no longer the writer");
    }
}

/* ---- sending ---- */

/* A group that changes no key is sent too, because the later ones count on its seq. */
static void advance(struct etcd_store *e, bool blocks)
{
    struct commit_queue *q = &e->queue;
    struct store_result unused;
    struct err err;

    assert(!e->engine.defers); /* plans and watchers read the copy */
    while (q->count > 0) {
        enum etcd_outcome outcome = OUTCOME_FAILED;

        if (!q->sent_ms &&
            etcd_plan_commit(e, &group_at(q->groups.next)->txn, &unused, &err) == 0) {
            q->sent_ms = etcd_now_ms();
            q->sent_id = e->proposal.last.id;
            etcd_send_commit(e);
        }
        if (q->sent_ms)
            outcome = etcd_commit_outcome(e, q->sent_ms, blocks, &err);
        if (outcome == OUTCOME_FAILED)
            fail_all(e, &err);
        if (outcome == OUTCOME_OPEN)
            break;
    }
}

void etcd_queue_step(struct etcd_store *e)
{
    advance(e, false);
}

static void settle(struct store_engine *engine)
{
    advance(store_of(engine), true);
}

/* ---- commits ---- */

static struct store_op *find_op(struct store_txn *t, struct str key)
{
    for (size_t i = 0; i < t->op_count; i++) {
        if (str_eq(t->ops[i].key, key))
            return &t->ops[i];
    }
    return NULL;
}

static void amend(struct store_engine *engine, struct arena *a, struct store_kv *kv)
{
    struct etcd_store *e = store_of(engine);
    int64_t seq = e->copy.seq;

    for (struct list_node *n = e->queue.groups.next; n != &e->queue.groups; n = n->next) {
        const struct store_op *op = find_op(&group_at(n)->txn, kv->key);

        seq++;
        if (op && op->kind == STORE_PUT)
            *kv = (struct store_kv){kv->key, arena_str(a, op->value),
                                    kv->mod_seq ? kv->create_seq : seq, seq, kv->version + 1};
        else if (op)
            *kv = (struct store_kv){.key = kv->key};
    }
}

static void queued_keys(struct store_engine *engine, struct str prefix, struct map *out)
{
    struct commit_queue *q = &store_of(engine)->queue;

    for (struct list_node *n = q->groups.next; n != &q->groups; n = n->next) {
        const struct store_txn *t = &group_at(n)->txn;

        for (size_t i = 0; i < t->op_count; i++) {
            if (str_starts(t->ops[i].key, prefix))
                map_put(out, t->ops[i].key, q);
        }
    }
}

static bool holds(const struct store_compare *c, const struct store_kv *kv)
{
    switch (c->test) {
    case STORE_EXISTS:
        return kv->mod_seq != 0;
    case STORE_ABSENT:
        return kv->mod_seq == 0;
    case STORE_MOD_SEQ:
        return kv->mod_seq == c->mod_seq;
    case STORE_VALUE:
        return kv->mod_seq != 0 && str_eq(kv->value, c->value);
    }
    return false;
}

static int test_compares(struct etcd_store *e, const struct store_txn *t, struct store_result *out,
                         struct err *err)
{
    struct store_kv kv;
    struct arena a;
    int rc = 0;

    arena_init(&a);
    *out = (struct store_result){.succeeded = true};
    for (size_t i = 0; rc == 0 && out->succeeded && i < t->compare_count; i++) {
        rc = store_get_latest(e->store, t->compares[i].key, &a, &kv, err);
        if (rc == 0 && !holds(&t->compares[i], &kv))
            *out = (struct store_result){.failed = i};
    }
    arena_done(&a);
    return rc;
}

static struct group *find_room(struct etcd_store *e, const struct store_txn *t)
{
    struct commit_queue *q = &e->queue;
    bool continues = q->last_scope == e->engine.scope;
    const bool has_unsent = q->count > (q->sent_ms ? 1u : 0u);
    struct group *g = has_unsent ? group_at(q->groups.prev) : NULL;

    q->last_scope = e->engine.scope;
    if (has_unsent &&
        g->txn.op_count + t->op_count + (continues ? 0 : SPARE_OPS) <= STORE_TXN_OPS &&
        g->txn.bytes + t->bytes <= STORE_TXN_BYTES)
        return g;
    g = group_new(q);
    g->continues = continues;
    task_wake(&e->task, 1);
    return g;
}

static void merge(struct store_txn *to, const struct store_txn *from)
{
    for (size_t i = 0; i < from->op_count; i++) {
        const struct store_op *op = &from->ops[i];
        struct store_op *earlier = find_op(to, op->key);

        if (earlier)
            *earlier = to->ops[--to->op_count];
        if (op->kind == STORE_PUT)
            store_txn_put(to, op->key, op->value);
        else
            store_txn_delete(to, op->key);
    }
}

static bool deletes_prefix(const struct store_txn *t)
{
    for (size_t i = 0; i < t->op_count; i++) {
        if (t->ops[i].kind == STORE_DELETE_PREFIX)
            return true;
    }
    return false;
}

static int commit(struct store_engine *engine, const struct store_txn *t, struct store_result *out,
                  struct err *err)
{
    struct etcd_store *e = store_of(engine);
    struct store_result result;

    if (!engine->defers) {
        advance(e, true);
        return etcd_commit_now(e, t, out, err);
    }
    if (deletes_prefix(t))
        return err_set(err, ERR_INVALID, "a commit that deletes a prefix cannot be deferred");
    if (etcd_check_ready(e, err) || test_compares(e, t, &result, err))
        return -1;
    if (result.succeeded && t->op_count > 0)
        merge(&find_room(e, t)->txn, t);
    result.seq = e->copy.seq + (int64_t)e->queue.count;
    *out = result;
    return 0;
}

/* ---- those who wait ---- */

static bool confirm(struct store_engine *engine, struct store_receipt *r)
{
    struct commit_queue *q = &store_of(engine)->queue;
    struct group *g = q->count > 0 ? group_at(q->groups.prev) : NULL;

    if (g)
        list_push(&g->receipts, &r->link);
    return g == NULL;
}

static bool may_go(const struct commit_queue *q, const struct store_wait *w)
{
    return q->count < (w->defers && !q->holds_turns ? ROOM_GROUPS : 1);
}

static void hold_turns(struct store_engine *engine)
{
    struct commit_queue *q = &store_of(engine)->queue;

    q->holds_turns = q->count > 0;
}

static bool take_turn(struct store_engine *engine, struct store_wait *w)
{
    struct commit_queue *q = &store_of(engine)->queue;

    if (w->defers && list_is_empty(&q->turns) && may_go(q, w))
        return true;
    list_push(&q->turns, &w->link);
    timer_in(&q->timer, 0);
    return false;
}

static void call_receipts(struct commit_queue *q)
{
    while (!list_is_empty(&q->ended)) {
        struct group *g = group_at(q->ended.next);

        list_remove(&g->link);
        while (!list_is_empty(&g->receipts)) {
            struct store_receipt *r = CONTAINER(g->receipts.next, struct store_receipt, link);

            list_remove(&r->link);
            r->fn(r, g->err.code ? &g->err : NULL);
        }
        store_txn_done(&g->txn);
        mem_free(g);
    }
}

/* Only the timer wakes this task, so the loop serves others between two commits that block. */
static void run(struct task *t, unsigned notes)
{
    struct commit_queue *q = CONTAINER(t, struct commit_queue, task);

    (void)notes;
    call_receipts(q);
    for (unsigned left = TURNS_AT_ONCE; left > 0 && !list_is_empty(&q->turns);) {
        struct store_wait *w = CONTAINER(q->turns.next, struct store_wait, link);

        if (!may_go(q, w))
            return; /* until a group ends */
        left = w->defers ? left - 1 : 0;
        list_remove(&w->link);
        w->fn(w, true);
    }
    if (!list_is_empty(&q->turns))
        timer_in(&q->timer, 0);
}

void etcd_queue_init(struct etcd_store *e)
{
    struct commit_queue *q = &e->queue;

    list_init(&q->groups);
    list_init(&q->ended);
    list_init(&q->turns);
    task_init(&q->task, e->options.loop, run);
    timer_init(&q->timer, &q->task, 1);
    e->engine.commit = commit;
    e->engine.take_turn = take_turn;
    e->engine.hold_turns = hold_turns;
    e->engine.confirm = confirm;
    e->engine.amend = amend;
    e->engine.queued_keys = queued_keys;
    e->engine.settle = settle;
}

void etcd_queue_done(struct etcd_store *e)
{
    struct commit_queue *q = &e->queue;

    while (!list_is_empty(&q->ended) || !list_is_empty(&q->turns))
        run(&q->task, 1);
    timer_stop(&q->timer);
    task_forget(&q->task);
}
