#include "cmd/modules/providers/server/provider_rows.h"

#include "store/records/ledger_parts.h"

#define PREFIX           "/provider-keys/"
#define ADDRESS_PREFIX   "/provider-address/"
#define ADDRESS_AGAIN_MS (24ll * 3600 * 1000)

static struct str path_of(struct arena *a, struct str name)
{
    return arena_printf(a, PREFIX "%.*s", STR_ARG(name));
}

int provider_keys_get(struct store *s, struct str name, struct arena *a, struct provider_keys *out,
                      struct err *err)
{
    struct node *m;
    int64_t seq;

    if (ledger_get_row(s, path_of(a, name), "the keys of a provider", a, &m, &seq, err))
        return -1;
    *out = m ? (struct provider_keys){node_text(m, "source"), node_text(m, "keys"),
                                      node_text(m, "discovery"), row_number(m, "fetched_ms")}
             : (struct provider_keys){0};
    return 0;
}

int provider_keys_put(struct store *s, struct str name, const struct provider_keys *row,
                      struct err *err)
{
    struct row_writer text;
    struct json_writer *w = row_begin(&text, ROW_BYTES);
    struct store_txn t;
    int rc;

    json_str(w, "source", row->source);
    json_str(w, "keys", row->keys);
    json_str_if(w, "discovery", row->discovery);
    json_int(w, "fetched_ms", row->fetched_ms);
    store_txn_init(&t);
    store_txn_put(&t, path_of(&t.arena, name), row_end(&text, &t.arena));
    rc = text.is_cut ? err_set(err, ERR_LIMIT, "they are too large")
                     : ledger_write_txn(s, &t, NULL, err);
    store_txn_done(&t);
    return rc;
}

int provider_address_put(struct store *s, const struct provider_address *row, struct err *err)
{
    struct store_txn t;
    struct node *before;
    struct str path;
    int64_t seq;
    int rc;

    store_txn_init(&t);
    path = arena_printf(&t.arena, ADDRESS_PREFIX "%.*s", STR_ARG(row->provider));
    rc = ledger_get_row(s, path, "the address of a provider's machines", &t.arena, &before, &seq,
                        err);
    if (rc == 0 && (!before || !str_eq(node_text(before, "address"), row->address) ||
                    row->used_ms - row_number(before, "used_ms") >= ADDRESS_AGAIN_MS)) {
        struct row_writer text;
        struct json_writer *w = row_begin(&text, ROW_BYTES);

        json_str(w, "address", row->address);
        json_int(w, "used_ms", row->used_ms);
        store_txn_put(&t, path, row_end(&text, &t.arena));
        rc = ledger_write_txn(s, &t, NULL, err);
    }
    store_txn_done(&t);
    return rc;
}

int provider_address_list(struct store *s, struct arena *a, struct provider_address **rows,
                          size_t *count, struct err *err)
{
    const struct store_range range = {.prefix = STR(ADDRESS_PREFIX)};
    struct store_kv *kvs;
    struct node *m;

    if (store_list(s, &range, a, &kvs, count, NULL, err))
        return -1;
    *rows = ARENA_ARRAY(a, *count + 1, struct provider_address);
    for (size_t i = 0; i < *count; i++) {
        if (row_parse(kvs[i].value, "the address of a provider's machines", a, &m, err))
            return -1;
        (*rows)[i] = (struct provider_address){str_sub(kvs[i].key, range.prefix.n, kvs[i].key.n),
                                               node_text(m, "address"), row_number(m, "used_ms")};
    }
    return 0;
}

int provider_keys_sweep(struct store *s, bool (*exists)(void *arg, struct str name), void *arg,
                        struct err *err)
{
    const struct store_range range = {.prefix = STR(PREFIX), .keys_only = true};
    struct store_kv *rows;
    struct store_txn t;
    size_t count = 0;
    int rc;

    store_txn_init(&t);
    rc = store_list(s, &range, &t.arena, &rows, &count, NULL, err);
    for (size_t i = 0; rc == 0 && i < count && t.op_count < SWEEP_BATCH; i++) {
        if (!exists(arg, str_sub(rows[i].key, range.prefix.n, rows[i].key.n)))
            store_txn_delete(&t, rows[i].key);
    }
    if (rc == 0 && t.op_count > 0)
        rc = ledger_write_txn(s, &t, NULL, err);
    store_txn_done(&t);
    return rc;
}
