#include "store/records/server_rows.h"

#include "store/records/ledger_parts.h"

int server_row_put(struct store *s, const struct server_row *row, const struct ledger_audit *audit,
                   struct err *err)
{
    struct row_writer text;
    struct json_writer *w = row_begin(&text, ROW_BYTES);
    struct store_txn t;
    int rc;

    json_str(w, "id", row->id);
    json_str(w, "name", row->name);
    json_str(w, "version", row->version);
    json_str(w, "advertise", row->advertise);
    json_str(w, "link", row->link);
    json_str_if(w, "first_link", row->first_link);
    json_int(w, "enlisted_ms", row->enlisted_ms);
    json_flag(w, "removed", row->is_removed);
    store_txn_init(&t);
    store_txn_put(&t, arena_printf(&t.arena, SERVER_ROWS_PREFIX "%.*s", STR_ARG(row->id)),
                  row_end(&text, &t.arena));
    rc = ledger_write_txn(s, &t, audit, err);
    store_txn_done(&t);
    return rc;
}

int server_row_list(struct store *s, struct arena *a, struct server_row **rows, size_t *count,
                    struct err *err)
{
    const struct store_range range = {.prefix = STR(SERVER_ROWS_PREFIX)};
    struct server_row *list;
    struct store_kv *kvs;
    size_t n;

    if (store_list(s, &range, a, &kvs, &n, NULL, err))
        return -1;
    list = ARENA_ARRAY(a, n + 1, struct server_row);
    for (size_t i = 0; i < n; i++) {
        struct node *m;

        if (row_parse(kvs[i].value, "a server", a, &m, err))
            return -1;
        list[i] = (struct server_row){.id = node_text(m, "id"),
                                      .name = node_text(m, "name"),
                                      .version = node_text(m, "version"),
                                      .advertise = node_text(m, "advertise"),
                                      .link = node_text(m, "link"),
                                      .first_link = node_text(m, "first_link"),
                                      .enlisted_ms = row_number(m, "enlisted_ms"),
                                      .is_removed = node_is_true(m, "removed")};
    }
    *rows = list;
    *count = n;
    return 0;
}

int server_rows_clear(struct store *s, struct err *err)
{
    struct store_txn t;
    int rc;

    store_txn_init(&t);
    store_txn_delete_prefix(&t, STR(SERVER_ROWS_PREFIX));
    rc = ledger_write_txn(s, &t, NULL, err);
    store_txn_done(&t);
    return rc;
}

static struct str epoch_path(struct arena *a, struct str epoch)
{
    return arena_printf(a, "/former-epoch/%.*s", STR_ARG(epoch));
}

int server_rows_supersede(struct store *s, struct str epoch, struct err *err)
{
    struct store_txn t;
    int rc;

    store_txn_init(&t);
    store_txn_put(&t, epoch_path(&t.arena, epoch), STR("{}"));
    rc = ledger_write_txn(s, &t, NULL, err);
    store_txn_done(&t);
    return rc;
}

bool server_rows_is_superseded(struct store *s, struct str epoch)
{
    struct store_kv row;
    struct err unread;
    struct arena a;
    bool is_found;

    arena_init(&a);
    is_found = store_get(s, epoch_path(&a, epoch), &a, &row, &unread) == 0 && row.mod_seq;
    arena_done(&a);
    return is_found;
}
