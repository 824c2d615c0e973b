#include "store/etcd/etcd_reseal.h"

#include "mesh/base/mem.h"
#include "store/etcd/etcd_parts.h"

#define PAGE_KEYS   64 /* of the largest rows, so many fit into a reply */
#define BATCH_BYTES (1u << 20)
#define PASSES_MAX  100
#define PATIENCE_MS 30000 /* for an answer */
#define TICK_MS     200

struct etcd_reseal {
    struct etcd_reseal_options options;
    struct arena arena;
    struct layout layout;
    struct etcd_client *client;
    struct task task;
    struct watch news;
    struct timer timer;
    struct etcd_call *call; /* NULL: the next pass begins at `resume_ms` */
    bool is_writing, is_done;
    int64_t resume_ms, deadline_ms;
    unsigned passes;
    /* The pass. */
    int64_t revision; /* 0 before its first page */
    struct str after; /* the last key that it has looked at; owned */
    bool has_more, has_old_rows, has_old_summary;
};

int etcd_sum_rows(struct store *s, const struct layout *l, uint64_t *sum, struct err *err)
{
    const struct store_range range = {.keys_only = true};
    struct store_kv *rows;
    struct arena a;
    size_t count;
    int rc;

    arena_init(&a);
    *sum = 0;
    rc = store_list(s, &range, &a, &rows, &count, NULL, err);
    for (size_t i = 0; rc == 0 && i < count; i++)
        *sum += layout_row_sum(l, rows[i].key, rows[i].mod_seq);
    arena_done(&a);
    return rc;
}

int etcd_sum_for_term(struct etcd_store *e, uint64_t *sum, struct err *err)
{
    *sum = e->copy.sum;
    if (etcd_key_eq(&e->summary.last_key, &e->layout.key.seal))
        return 0;
    return etcd_sum_rows(e->store, &e->layout, sum, err);
}

static void ask_for_page(struct etcd_reseal *r, struct arena *a)
{
    struct etcd_span span = layout_span(&r->layout, LAYOUT_ALL, STR_NONE, a);
    struct buf request;

    if (r->after.n > 0) {
        span.key = arena_str(a, r->after);
        span.key.n++; /* with its NUL: the next key there can be */
    }
    buf_init(&request, ETCD_REQUEST_MAX);
    etcd_write_range(&request, span, r->revision, PAGE_KEYS);
    r->call = etcd_call_start(r->client, ETCD_LIST, buf_str(&request));
    r->is_writing = false;
    buf_done(&request);
}

static void begin_pass(struct etcd_reseal *r, struct arena *a)
{
    str_free(r->after);
    r->after = STR_NONE;
    r->revision = 0;
    r->passes++;
    r->has_old_rows = r->has_old_summary = false;
    ask_for_page(r, a);
}

static void go_on(struct etcd_reseal *r, struct arena *a)
{
    if (r->has_more)
        ask_for_page(r, a);
    else if (r->has_old_rows || r->has_old_summary)
        r->resume_ms = etcd_now_ms() + TICK_MS;
    else
        r->is_done = true;
}

/* The keys of the summary get their new seals from the servers and from the next election. */
static int look_at(struct etcd_reseal *r, const struct etcd_kv *kv, struct buf *txn,
                   struct arena *a, struct err *err)
{
    const struct layout *l = &r->layout;
    const struct aead_key *key = layout_key_of(l, kv);
    struct store_event row;
    struct str name;

    if (key == &l->key.seal || layout_is(l, kv->key, LAYOUT_RESEALED))
        return 0;
    if (!layout_is_below(l, kv->key, LAYOUT_DATA, &name)) {
        r->has_old_summary |= key != NULL;
        return 0;
    }
    if (!layout_open_row(l, kv, a, &row))
        return err_set(err, ERR_CONFLICT, "etcd has a row below %.*s/ that no key opens",
                       STR_ARG(l->prefix));
    r->has_old_rows = true;
    etcd_if_unmodified(txn, kv);
    layout_put_row(l, &row, txn);
    return 0;
}

static int take_page(struct etcd_reseal *r, const struct etcd_reply *page, struct arena *a,
                     struct err *err)
{
    struct buf txn;
    size_t i = 0;
    int rc = 0;

    buf_init(&txn, ETCD_REQUEST_MAX);
    for (; rc == 0 && i < page->count; i++) {
        if (txn.n > 0 && txn.n + page->kvs[i].value.n > BATCH_BYTES)
            break;
        rc = look_at(r, &page->kvs[i], &txn, a, err);
    }
    if (i > 0) {
        str_free(r->after);
        r->after = str_copy(page->kvs[i - 1].key);
    }
    r->revision = r->revision ? r->revision : page->revision;
    r->has_more = page->has_more || i < page->count;
    if (rc == 0 && txn.n > 0) {
        layout_put_resealed(&r->layout, &txn);
        r->call = etcd_call_start(r->client, ETCD_TXN, buf_str(&txn));
        r->is_writing = true;
    } else if (rc == 0) {
        go_on(r, a);
    }
    buf_done(&txn);
    return rc;
}

/* A transaction whose compares fail leaves its rows to the next pass. */
static int take_answer(struct etcd_reseal *r, const struct etcd_answer *answer, struct arena *a,
                       struct err *err)
{
    struct etcd_reply reply;
    struct fault refusal = {0};

    if (answer->status == ETCD_OUT_OF_RANGE) { /* the revision was compacted */
        begin_pass(r, a);
        return 0;
    }
    if (answer->status != ETCD_OK ||
        !(r->is_writing ? etcd_read_txn : etcd_read_range)(answer->text, a, &reply)) {
        etcd_fault_of_answer(&refusal, &r->options.settings, answer);
        *err = refusal.why;
        return -1;
    }
    r->deadline_ms = etcd_now_ms() + PATIENCE_MS;
    if (!r->is_writing)
        return take_page(r, &reply, a, err);
    go_on(r, a);
    return 0;
}

static int step(struct etcd_reseal *r, struct arena *a, struct err *err)
{
    struct etcd_call *answered = r->call;
    const struct etcd_answer *answer = answered ? etcd_call_answer(answered) : NULL;
    int rc;

    if (answer) {
        r->call = NULL;
        rc = take_answer(r, answer, a, err);
        etcd_call_end(&answered);
        return rc;
    }
    if (etcd_now_ms() > r->deadline_ms) {
        etcd_client_explain(r->client, err);
        return -1;
    }
    if (!r->call && r->passes >= PASSES_MAX)
        return err_set(err, ERR_IO, "values with the old key remain: check that there is a writer");
    if (!r->call && etcd_now_ms() >= r->resume_ms)
        begin_pass(r, a);
    return 0;
}

static void run(struct task *t, unsigned notes)
{
    struct etcd_reseal *r = CONTAINER(t, struct etcd_reseal, task);
    struct arena a;
    struct err err;
    int rc;

    (void)notes;                          /* everything is looked at */
    (void)etcd_client_wait(r->client, 0); /* only resets the descriptor */
    if (r->is_done)
        return;
    arena_init(&a);
    rc = step(r, &a, &err);
    arena_done(&a);
    timer_in(&r->timer, TICK_MS);
    r->is_done |= rc != 0;
    if (r->is_done)
        r->options.done(r->options.arg, rc ? &err : NULL);
}

struct etcd_reseal *etcd_reseal_start(const struct etcd_reseal_options *o, struct err *err)
{
    struct etcd_client *client = etcd_client_start(o->transport, &o->settings, err);
    struct etcd_reseal *r;

    if (!client)
        return NULL;
    r = MEM_NEW(struct etcd_reseal);
    r->client = client;
    r->options = *o;
    arena_init(&r->arena);
    r->options.settings = etcd_settings_copy(&o->settings, &r->arena);
    r->layout = (struct layout){str_from(r->options.settings.prefix), o->key};
    r->deadline_ms = etcd_now_ms() + PATIENCE_MS;
    task_init(&r->task, o->loop, run);
    timer_init(&r->timer, &r->task, 1);
    watch_init(&r->news, &r->task, etcd_client_fd(client), 1, 0);
    watch_want(&r->news, true, false);
    task_wake(&r->task, 1);
    return r;
}

void etcd_reseal_free(struct etcd_reseal *r)
{
    if (!r)
        return;
    etcd_call_end(&r->call);
    (void)watch_detach(&r->news); /* the client closes it */
    timer_stop(&r->timer);
    task_forget(&r->task);
    etcd_client_stop(r->client);
    str_free(r->after);
    arena_done(&r->arena);
    mem_free(r);
}
