#include "store/records/caller_rows.h"

#include "mesh/schema/identity.h"
#include "store/records/registry.h"
#include "store/records/row.h"

#define PREFIX    "/caller/"
#define ROW_BYTES 128

static struct str key_of(struct arena *a, struct str pair)
{
    return arena_printf(a, PREFIX "%.*s", STR_ARG(pair));
}

/* The times of a row that is absent or damaged are 0, so it is replaced or expires. */
static struct caller_row decode(struct str pair, struct str value, struct arena *a)
{
    struct err ignored;
    struct node *m;

    if (value.n == 0 || row_parse(value, "a caller", a, &m, &ignored))
        return (struct caller_row){.pair = pair};
    return (struct caller_row){pair, row_number(m, "first_ms"), row_number(m, "last_ms")};
}

static int find(struct store *s, struct str pair, struct arena *a, struct caller_row *out,
                struct err *err)
{
    struct store_kv kv;

    if (store_get(s, key_of(a, pair), a, &kv, err))
        return -1;
    *out = decode(pair, kv.mod_seq ? kv.value : STR_NONE, a);
    return 0;
}

static bool is_later_day(int64_t last_ms, const struct caller_row *stored)
{
    return last_ms / CALLER_DAY_MS > stored->last_ms / CALLER_DAY_MS;
}

int caller_rows_list(struct store *s, struct str prefix, struct arena *a, struct caller_row **rows,
                     size_t *count, struct err *err)
{
    struct store_kv *kvs;

    if (store_list(s, &(struct store_range){.prefix = key_of(a, prefix)}, a, &kvs, count, NULL,
                   err))
        return -1;
    *rows = ARENA_ARRAY(a, *count, struct caller_row);
    for (size_t i = 0; i < *count; i++)
        (*rows)[i] = decode(str_sub(kvs[i].key, strlen(PREFIX), kvs[i].key.n), kvs[i].value, a);
    return 0;
}

bool caller_rows_is_new(struct store *s, struct str pair, int64_t last_ms)
{
    struct caller_row stored;
    struct err ignored;
    struct arena a;
    bool is;

    arena_init(&a);
    is = find(s, pair, &a, &stored, &ignored) || is_later_day(last_ms, &stored);
    arena_done(&a);
    return is;
}

static int add_call(struct store *s, struct store_txn *t, const struct caller_row *call,
                    struct err *err)
{
    struct caller_row stored;
    struct row_writer row;
    struct json_writer *w;

    if (find(s, call->pair, &t->arena, &stored, err))
        return -1;
    if (!is_later_day(call->last_ms, &stored))
        return 0;
    w = row_begin(&row, ROW_BYTES);
    json_int(w, "first_ms", stored.first_ms ? stored.first_ms : call->last_ms);
    json_int(w, "last_ms", call->last_ms);
    store_txn_put(t, key_of(&t->arena, call->pair), row_end(&row, &t->arena));
    return 0;
}

static int finish(struct store *s, struct store_txn *t, int rc, struct err *err)
{
    if (rc == 0 && t->op_count > 0)
        rc = row_commit(s, t, "the callers were changed meanwhile", err);
    store_txn_done(t);
    return rc;
}

int caller_rows_add(struct store *s, const struct caller_row *calls, size_t count, struct err *err)
{
    struct store_txn t;
    int rc = 0;

    store_txn_init(&t);
    for (size_t i = 0; rc == 0 && i < count; i++)
        rc = add_call(s, &t, &calls[i], err);
    return finish(s, &t, rc, err);
}

bool caller_rows_has_left(struct store *s, struct str trust_domain, struct str pair)
{
    struct identity id;
    struct store_kv kv;
    struct str service, host;
    struct err ignored; /* the row stays */
    struct arena a;
    bool has_left;

    if (!str_cut(&pair, ' ', &service) || identity_parse(pair, &id, &ignored) ||
        id.kind != IDENTITY_SERVICE || !str_eq(id.trust_domain, trust_domain))
        return false;
    arena_init(&a);
    host = identity_host_of_account(id.account, &a);
    has_left = host.n == REGISTRY_ID_MAX - 1 &&
               store_get(s, registry_host_path(&a, host), &a, &kv, &ignored) == 0 && !kv.mod_seq;
    arena_done(&a);
    return has_left;
}

int caller_rows_expire(struct store *s, struct str trust_domain, int64_t now_ms, bool *has_more,
                       struct err *err)
{
    struct caller_row *rows;
    struct store_txn t;
    size_t count;
    int rc;

    store_txn_init(&t);
    rc = caller_rows_list(s, STR(""), &t.arena, &rows, &count, err);
    for (size_t i = 0; rc == 0 && i < count && t.op_count < CALLER_BATCH; i++) {
        if (now_ms - rows[i].last_ms >= CALLER_KEEP_MS ||
            caller_rows_has_left(s, trust_domain, rows[i].pair))
            store_txn_delete(&t, key_of(&t.arena, rows[i].pair));
    }
    *has_more = t.op_count == CALLER_BATCH;
    return finish(s, &t, rc, err);
}
