#include "store/records/mark_rows.h"

#include "mesh/base/mem.h"
#include "store/records/row.h"

#define ROW_BYTES  4096u
#define NUMBER_MAX ((uint64_t)1 << 48)

struct str mark_row_key(const struct mark_row *row, struct arena *a)
{
    if (row->key.n > 0)
        return row->key;
    return arena_printf(a, MARK_PREFIX "%.*s/%u/%.*s/%.*s", STR_ARG(row->host_id), row->port,
                        STR_ARG(row->ns), STR_ARG(row->service));
}

struct str mark_key_host(struct str key)
{
    struct str rest = str_sub(key, sizeof(MARK_PREFIX) - 1, key.n), host;

    return str_cut(&rest, '/', &host) ? host : rest;
}

static uint64_t read_number(const struct node *n, const char *name, uint64_t max)
{
    uint64_t value;

    return str_uint(node_text(n, name), 0, max, &value) ? value : 0;
}

static struct mark_row read_row(const struct store_kv *kv, struct arena *a)
{
    struct err ignored; /* the writer deletes a row that cannot be read */
    struct node *n;

    if (row_parse(kv->value, "a mark", a, &n, &ignored))
        return (struct mark_row){.key = kv->key, .mark.is_over = true};
    return (struct mark_row){.key = kv->key,
                             .ns = node_text(n, "namespace"),
                             .service = node_text(n, "service"),
                             .host_id = mark_key_host(kv->key),
                             .registered_as = node_text(n, "registered_as"),
                             .instance = node_text(n, "instance"),
                             .version = node_text(n, "version"),
                             .port = (uint16_t)read_number(n, "port", UINT16_MAX),
                             .mark = {.since_ms = (int64_t)read_number(n, "since_ms", NUMBER_MAX),
                                      .until_ms = (int64_t)read_number(n, "until_ms", NUMBER_MAX),
                                      .is_over = node_is_true(n, "over"),
                                      .failed = read_number(n, "failed", NUMBER_MAX),
                                      .calls = read_number(n, "calls", NUMBER_MAX),
                                      .peer_failed = read_number(n, "peer_failed", NUMBER_MAX),
                                      .peer_calls = read_number(n, "peer_calls", NUMBER_MAX),
                                      .hosts = read_number(n, "hosts", NUMBER_MAX)}};
}

int mark_rows_list(struct store *s, struct arena *a, struct mark_row **rows, size_t *count,
                   struct err *err)
{
    const struct store_range range = {.prefix = STR(MARK_PREFIX)};
    struct store_kv *list;

    if (store_list(s, &range, a, &list, count, NULL, err))
        return -1;
    *rows = ARENA_ARRAY(a, *count + 1, struct mark_row);
    for (size_t i = 0; i < *count; i++)
        (*rows)[i] = read_row(&list[i], a);
    return 0;
}

static struct str encode_row(const struct mark_row *row, struct arena *a)
{
    const struct mark *m = &row->mark;
    struct row_writer r;
    struct json_writer *w = row_begin(&r, ROW_BYTES);

    json_str(w, "namespace", row->ns);
    json_str(w, "service", row->service);
    json_str(w, "registered_as", row->registered_as);
    json_str(w, "instance", row->instance);
    json_str_if(w, "version", row->version);
    json_uint(w, "port", row->port);
    json_int(w, "since_ms", m->since_ms);
    json_int(w, "until_ms", m->until_ms);
    json_flag(w, "over", m->is_over);
    json_uint(w, "failed", m->failed);
    json_uint(w, "calls", m->calls);
    json_uint(w, "peer_failed", m->peer_failed);
    json_uint(w, "peer_calls", m->peer_calls);
    json_uint(w, "hosts", m->hosts);
    return row_end(&r, a);
}

int mark_rows_write(struct store *s, const struct mark_row *rows, size_t count, struct err *err)
{
    struct store_txn *t = mem_alloc(sizeof(*t));
    struct store_result result;
    int rc;

    store_txn_init(t);
    for (const struct mark_row *row = rows; row < rows + count; row++) {
        if (row->is_deleted)
            store_txn_delete(t, mark_row_key(row, &t->arena));
        else
            store_txn_put(t, mark_row_key(row, &t->arena), encode_row(row, &t->arena));
    }
    rc = store_commit(s, t, &result, err);
    store_txn_done(t);
    mem_free(t);
    return rc;
}
