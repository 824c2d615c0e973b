#include "store/records/turn_rows.h"

#include "mesh/base/mem.h"

#define KEY STR("/deploy/turns")

int turn_rows_get(struct store *s, struct arena *a, struct str *text, struct err *err)
{
    struct store_kv kv;

    if (store_get(s, KEY, a, &kv, err))
        return -1;
    *text = kv.mod_seq ? kv.value : STR_NONE;
    return 0;
}

int turn_rows_put(struct store *s, struct str text, struct err *err)
{
    struct store_txn *t = mem_alloc(sizeof(*t));
    struct store_result result;
    int rc;

    store_txn_init(t);
    if (text.n > 0)
        store_txn_put(t, KEY, text);
    else
        store_txn_delete(t, KEY);
    rc = store_commit(s, t, &result, err);
    store_txn_done(t);
    mem_free(t);
    return rc;
}
