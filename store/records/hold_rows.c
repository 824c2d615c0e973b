#include "store/records/hold_rows.h"

#include "mesh/base/bounded.h"
#include "store/records/ledger_parts.h"

#define HOSTS     HOLD_PREFIX "host/"
#define AGREEMENT HOLD_PREFIX "agreement"
#define MOVE      HOLD_PREFIX "move"
#define REVOKED   HOLD_PREFIX "revocations"

static const char *const reasons[HOLD_REASONS] = {
    [HOLD_NONE] = "none",       [HOLD_AWAITED] = "awaited", [HOLD_PROVEN] = "proven",
    [HOLD_CLAIMED] = "claimed", [HOLD_MOVED] = "moved",     [HOLD_REVOKED] = "revoked",
    [HOLD_EXPIRED] = "expired",
};

static struct str key_of(struct arena *a, struct str host)
{
    return arena_printf(a, HOSTS "%.*s", STR_ARG(host));
}

struct str hold_row_encode(const struct hold_row *row, struct arena *a)
{
    struct row_writer text;
    struct json_writer *w = row_begin(&text, ROW_BYTES);

    json_str(w, "host", row->host);
    json_cstr(w, "reason", reasons[row->reason]);
    json_int(w, "revision", row->revision);
    json_int(w, "at_ms", row->at_ms);
    json_int(w, "revoked_ms", row->revoked_ms);
    json_str_if(w, "digest", row->digest);
    json_flag(w, "witness", row->is_witness);
    json_flag(w, "moved", row->has_moved);
    if (row->changes)
        json_node(w, "changes", row->changes);
    if (row->openings)
        json_node(w, "openings", row->openings);
    return row_end(&text, a);
}

int hold_row_decode(struct str text, struct arena *a, struct hold_row *out, struct err *err)
{
    enum hold_reason reason = HOLD_CLAIMED; /* if a later release has written another */
    struct node *m;

    if (row_parse(text, "a host's report", a, &m, err))
        return -1;
    for (enum hold_reason r = HOLD_NONE; r < HOLD_REASONS; r++) {
        if (str_eq(node_text(m, "reason"), str_from(reasons[r])))
            reason = r;
    }
    *out = (struct hold_row){.host = node_text(m, "host"),
                             .reason = reason,
                             .revision = row_number(m, "revision"),
                             .at_ms = row_number(m, "at_ms"),
                             .revoked_ms = row_number(m, "revoked_ms"),
                             .digest = node_text(m, "digest"),
                             .is_witness = node_is_true(m, "witness"),
                             .has_moved = node_is_true(m, "moved"),
                             .changes = node_get(m, STR("changes")),
                             .openings = node_get(m, STR("openings"))};
    return 0;
}

int hold_row_read(struct store *s, struct str host, struct arena *a, struct hold_row *out,
                  struct err *err)
{
    struct store_kv kv;

    if (store_get(s, key_of(a, host), a, &kv, err))
        return -1;
    *out = (struct hold_row){.host = host};
    return kv.mod_seq ? hold_row_decode(kv.value, a, out, err) : 0;
}

int hold_rows_list(struct store *s, struct arena *a, struct hold_row **rows, size_t *count,
                   struct err *err)
{
    const struct store_range range = {.prefix = STR(HOSTS)};
    struct hold_row *list;
    struct store_kv *kvs;
    size_t n;

    if (store_list(s, &range, a, &kvs, &n, NULL, err))
        return -1;
    list = ARENA_ARRAY(a, n + 1, struct hold_row);
    for (size_t i = 0; i < n; i++) {
        if (hold_row_decode(kvs[i].value, a, &list[i], err))
            return -1;
    }
    *rows = list;
    *count = n;
    return 0;
}

int hold_rows_write(struct store *s, const struct hold_row *rows, size_t count, struct err *err)
{
    struct store_txn t;
    int rc = 0;

    store_txn_init(&t);
    for (size_t i = 0; rc == 0 && i < count; i++) {
        const struct str key = key_of(&t.arena, rows[i].host);

        if (rows[i].reason == HOLD_NONE)
            store_txn_delete(&t, key);
        else
            store_txn_put(&t, key, hold_row_encode(&rows[i], &t.arena));
        if (i + 1 < count && t.op_count < STORE_TXN_OPS / 2 && t.bytes < STORE_TXN_BYTES / 2)
            continue;
        rc = ledger_write_txn(s, &t, NULL, err);
        store_txn_clear(&t);
    }
    store_txn_done(&t);
    return rc;
}

int hold_agreement_read(struct store *s, struct arena *a, struct hold_agreement *out,
                        struct err *err)
{
    struct node *m = NULL;
    const struct node *times;
    struct store_kv kv;

    if (store_get(s, STR(AGREEMENT), a, &kv, err) ||
        (kv.mod_seq && row_parse(kv.value, "an agreement", a, &m, err)))
        return -1;
    times = node_get(m, STR("times"));
    *out = (struct hold_agreement){.at_ms = row_number(m, "at_ms"),
                                   .until_ms = row_number(m, "until_ms"),
                                   .times = ARENA_ARRAY(a, times ? times->count + 1 : 1, int64_t),
                                   .epoch = node_text(m, "epoch")};
    for (const struct node *n = times ? times->first : NULL; n; n = n->next)
        out->time_count += str_int(n->text, 1, INT64_MAX, &out->times[out->time_count]);
    return 0;
}

int hold_agreement_write(struct store *s, const struct hold_agreement *g, bool clears,
                         const struct ledger_audit *audit, struct err *err)
{
    struct row_writer text;
    struct json_writer *w = row_begin(&text, ROW_BYTES);
    struct store_txn t;
    int rc;

    json_int(w, "at_ms", g->at_ms);
    json_int(w, "until_ms", g->until_ms);
    json_str_if(w, "epoch", g->epoch);
    json_array(w, "times");
    for (size_t i = 0; i < g->time_count; i++)
        json_int(w, NULL, g->times[i]);
    json_end(w);
    store_txn_init(&t);
    store_txn_put(&t, STR(AGREEMENT), row_end(&text, &t.arena));
    if (clears)
        store_txn_delete_prefix(&t, STR(HOSTS));
    rc = ledger_write_txn(s, &t, audit, err);
    store_txn_done(&t);
    return rc;
}

bool hold_agreement_covers(const struct hold_agreement *g, const struct hold_row *row,
                           struct str epoch)
{
    if (row->reason >= HOLD_CLAIMED && str_eq(g->epoch, epoch))
        return true;
    if ((row->reason != HOLD_PROVEN && row->reason != HOLD_CLAIMED) || row->at_ms == 0)
        return false;
    for (size_t i = 0; i < g->time_count; i++) {
        if (g->times[i] == row->at_ms)
            return true;
    }
    return row->at_ms <= g->until_ms;
}

/* ---- moves ---- */

int hold_move_read(struct store *s, int64_t *out_ms, struct err *err)
{
    struct arena a;
    struct node *m;
    int64_t seq;
    int rc;

    arena_init(&a);
    rc = ledger_get_row(s, STR(MOVE), "the time of a move", &a, &m, &seq, err);
    if (rc == 0)
        *out_ms = row_number(m, "at_ms");
    arena_done(&a);
    return rc;
}

int hold_move_write(struct store *s, int64_t at_ms, struct err *err)
{
    struct row_writer text;
    struct store_txn t;
    int64_t before_ms;
    int rc;

    if (hold_move_read(s, &before_ms, err))
        return -1;
    json_int(row_begin(&text, ROW_BYTES), "at_ms", MAX(at_ms, before_ms + 1));
    store_txn_init(&t);
    store_txn_put(&t, STR(MOVE), row_end(&text, &t.arena));
    rc = ledger_write_txn(s, &t, NULL, err);
    store_txn_done(&t);
    return rc;
}

/* ---- revocations ---- */

bool hold_revocations_have(const struct hold_revocations *r, int64_t at_ms)
{
    for (size_t i = 0; i < r->count; i++) {
        if (r->times[i] == at_ms)
            return true;
    }
    return at_ms <= r->until_ms;
}

void hold_revocations_add(struct hold_revocations *r, int64_t at_ms)
{
    size_t oldest = 0;

    if (hold_revocations_have(r, at_ms))
        return;
    if (r->count < COUNT(r->times)) {
        NEXT_IN(r->times, r->count) = at_ms;
        return;
    }
    for (size_t i = 1; i < r->count; i++) {
        if (r->times[i] < r->times[oldest])
            oldest = i;
    }
    r->until_ms = MAX(r->until_ms, MIN(r->times[oldest], at_ms));
    r->times[oldest] = MAX(r->times[oldest], at_ms);
}

int64_t hold_revocations_last(const struct hold_revocations *r, int64_t before_ms)
{
    int64_t last_ms = r->until_ms;

    for (size_t i = 0; i < r->count; i++) {
        if (r->times[i] < before_ms)
            last_ms = MAX(last_ms, r->times[i]);
    }
    return last_ms;
}

int hold_revocations_read(struct store *s, struct hold_revocations *out, struct err *err)
{
    const struct node *times;
    struct arena a;
    struct node *m;
    int64_t seq, at_ms;
    int rc;

    arena_init(&a);
    rc = ledger_get_row(s, STR(REVOKED), "the times of revocations", &a, &m, &seq, err);
    if (rc == 0) {
        *out = (struct hold_revocations){.until_ms = row_number(m, "until_ms")};
        times = node_get(m, STR("times"));
        for (const struct node *n = times ? times->first : NULL; n; n = n->next) {
            if (str_int(n->text, 1, INT64_MAX / 2, &at_ms))
                hold_revocations_add(out, at_ms);
        }
    }
    arena_done(&a);
    return rc;
}

int hold_revocations_write(struct store *s, const struct hold_revocations *r, struct err *err)
{
    struct row_writer text;
    struct json_writer *w = row_begin(&text, ROW_BYTES);
    struct store_txn t;
    int rc;

    json_int(w, "until_ms", r->until_ms);
    json_array(w, "times");
    for (size_t i = 0; i < r->count; i++)
        json_int(w, NULL, r->times[i]);
    json_end(w);
    store_txn_init(&t);
    store_txn_put(&t, STR(REVOKED), row_end(&text, &t.arena));
    rc = ledger_write_txn(s, &t, NULL, err);
    store_txn_done(&t);
    return rc;
}

int hold_revocations_carry_over(struct store *s, struct store *before, struct err *err)
{
    struct hold_revocations own, theirs;

    if (hold_revocations_read(s, &own, err) || hold_revocations_read(before, &theirs, err))
        return -1;
    own.until_ms = MAX(own.until_ms, theirs.until_ms);
    for (size_t i = 0; i < theirs.count; i++)
        hold_revocations_add(&own, theirs.times[i]);
    return own.count ? hold_revocations_write(s, &own, err) : 0;
}
