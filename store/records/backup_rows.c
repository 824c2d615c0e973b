#include "store/records/backup_rows.h"

#include "store/records/ledger_parts.h"

static struct str path_of(struct arena *a, struct str action)
{
    return arena_printf(a, "/backup/%.*s", STR_ARG(action));
}

static int64_t stored_ms(struct store *s, struct str action)
{
    struct node *row = NULL;
    struct err unread;
    struct arena a;
    int64_t seq, at_ms = 0;

    arena_init(&a);
    if (ledger_get_row(s, path_of(&a, action), "the last backup", &a, &row, &seq, &unread) == 0 &&
        row)
        at_ms = row_number(row, "at_ms");
    arena_done(&a);
    return at_ms;
}

int64_t backup_row_get(struct store *s, const char *action)
{
    return stored_ms(s, str_from(action));
}

int backup_row_put(struct store *s, struct str action, int64_t at_ms, int64_t now_ms,
                   struct err *err)
{
    struct store_txn t;
    int64_t before_ms;
    int rc;

    if (!str_eq(action, STR(BACKUP_MADE)) && !str_eq(action, STR(BACKUP_COPIED)))
        return 0;
    before_ms = stored_ms(s, action);
    if (before_ms >= at_ms && before_ms <= now_ms)
        return 0;
    store_txn_init(&t);
    store_txn_put(&t, path_of(&t.arena, action), row_of_int(&t.arena, "at_ms", at_ms));
    rc = ledger_write_txn(s, &t, NULL, err);
    store_txn_done(&t);
    return rc;
}
