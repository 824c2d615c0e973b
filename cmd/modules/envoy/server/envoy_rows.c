#include "cmd/modules/envoy/server/envoy_rows.h"

#include "mesh/base/mem.h"
#include "mesh/format/json.h"
#include "store/records/registry.h"
#include "store/records/row.h"

struct str envoy_row_encode(const struct envoy_row *row, struct arena *a)
{
    struct row_writer r;
    struct json_writer *w = row_begin(&r, SIZE_MAX / 2);

    json_str(w, "node", row->node);
    json_raw(w, "record", row->record);
    json_flag(w, "short_drain", row->has_short_drain);
    return row_end(&r, a);
}

int envoy_row_write(struct store *s, struct str host_id, struct str text, struct err *err)
{
    struct store_txn *t = MEM_NEW(struct store_txn);
    struct store_result ignored; /* a removed host needs no row */
    int rc;

    store_txn_init(t);
    store_txn_if(t, STORE_EXISTS, registry_host_path(&t->arena, host_id));
    store_txn_put(t, registry_agentless_path(&t->arena, host_id), text);
    rc = store_commit(s, t, &ignored, err);
    store_txn_done(t);
    mem_free(t);
    return rc;
}

int envoy_row_read(struct store *s, struct str host_id, struct arena *a, struct envoy_row *out,
                   struct err *err)
{
    struct node *row = NULL;
    struct store_kv kv;
    struct buf record;

    if (store_get(s, registry_agentless_path(a, host_id), a, &kv, err) ||
        (kv.mod_seq && row_parse(kv.value, "the row of an Envoy", a, &row, err)))
        return -1;
    buf_init(&record, SIZE_MAX / 2);
    if (node_path(row, "record"))
        json_write(node_path(row, "record"), 0, &record);
    *out = (struct envoy_row){node_text(row, "node"), arena_str(a, buf_str(&record)),
                              node_is_true(row, "short_drain")};
    buf_done(&record);
    return 0;
}
