#include "store/records/share_rows.h"

#include "mesh/base/mem.h"
#include "store/records/row.h"

static struct str key_of(struct str ns, struct str host, struct arena *a)
{
    return arena_lower(a, arena_printf(a, "/shares/%.*s/%.*s", STR_ARG(ns), STR_ARG(host)));
}

int share_row_get(struct store *s, struct str ns, struct str host, struct arena *a,
                  struct str *holder, struct err *err)
{
    struct node *row = NULL;
    struct store_kv kv;

    if (store_get(s, key_of(ns, host, a), a, &kv, err) ||
        (kv.mod_seq && row_parse(kv.value, "a shared host", a, &row, err)))
        return -1;
    *holder = row ? node_text(row, "holder") : STR_NONE;
    return 0;
}

int share_row_put(struct store *s, struct str ns, struct str host, struct str holder,
                  struct err *err)
{
    struct store_txn *t = mem_alloc(sizeof(*t));
    struct store_result result;
    int rc;

    store_txn_init(t);
    if (holder.n > 0)
        store_txn_put(t, key_of(ns, host, &t->arena), row_of_str(&t->arena, "holder", holder));
    else
        store_txn_delete(t, key_of(ns, host, &t->arena));
    rc = store_commit(s, t, &result, err);
    store_txn_done(t);
    mem_free(t);
    return rc;
}
