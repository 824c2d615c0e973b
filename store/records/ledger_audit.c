/* The audit log: each row holds the hash of the one before. */
#include "store/records/ledger_parts.h"

#include <string.h>

#include "mesh/base/text.h"

#define PAGE       500u
#define TRIM_BATCH 100 /* rows in a transaction */
#define TAIL       "/audit-tail"

static const char zeros[] = "0000000000000000000000000000000000000000000000000000000000000000";

static struct str hash_hex(struct str text, struct arena *a)
{
    uint8_t hash[HASH_BYTES];

    hash_sha256(text, hash);
    return arena_hex(a, hash, sizeof(hash));
}

static struct str encode_audit(int64_t n, const struct ledger_audit *audit, struct str previous,
                               struct arena *a)
{
    struct row_writer row;
    struct json_writer *w = row_begin(&row, ROW_BYTES);

    json_int(w, "n", n);
    json_time_ms(w, "at", audit->now_ms);
    json_int(w, "at_ms", audit->now_ms);
    ledger_put_text(w, "actor", audit->actor);
    ledger_put_text(w, "job", audit->job);
    ledger_put_text(w, "source", audit->source);
    ledger_put_text(w, "action", audit->action);
    ledger_put_text(w, "object", audit->object);
    if (audit->documents.n)
        json_raw(w, "documents", audit->documents);
    ledger_put_text(w, "verdict", audit->verdict.n ? audit->verdict : STR("ok"));
    ledger_put_text(w, "message", audit->message);
    ledger_put_text(w, "digest", audit->digest);
    if (audit->revision_before || audit->revision) {
        json_int(w, "revision_before", audit->revision_before);
        json_int(w, "revision", audit->revision);
    }
    if (audit->count > 1) {
        json_int(w, "count", audit->count);
        json_time_ms(w, "first", audit->first_ms);
        json_int(w, "first_ms", audit->first_ms);
    }
    json_str(w, "previous", previous);
    return row_end(&row, a);
}

struct str ledger_audit_format(const struct ledger_audit *audit, struct arena *a)
{
    return encode_audit(0, audit, STR(""), a);
}

static struct str encode_head(int64_t n, struct str hash, struct arena *a)
{
    struct row_writer row;
    struct json_writer *w = row_begin(&row, ROW_BYTES);

    json_int(w, "n", n);
    json_str(w, "hash", hash);
    return row_end(&row, a);
}

int ledger_audit_add(struct store *s, struct store_txn *t, const struct ledger_audit *audit,
                     struct err *err)
{
    struct str row, previous = str_from(zeros);
    struct node *head = NULL;
    struct store_kv kv;
    int64_t n = 1;

    if (store_get_latest(s, STR("/audit-head"), &t->arena, &kv, err) ||
        (kv.mod_seq && row_parse(kv.value, "the head of the audit log", &t->arena, &head, err)))
        return -1;
    if (head) {
        n = row_number(head, "n") + 1;
        previous = node_text(head, "hash");
    }
    row = encode_audit(n, audit, previous, &t->arena);
    store_txn_if_seq(t, STR("/audit-head"), kv.mod_seq);
    store_txn_put(t, STR("/audit-head"), encode_head(n, hash_hex(row, &t->arena), &t->arena));
    store_txn_put(t, row_number_key(&t->arena, LEDGER_AUDIT, n), row);
    return 0;
}

int ledger_audit_write(struct store *s, const struct ledger_audit *audit, struct err *err)
{
    struct store_txn t;
    int rc;

    store_txn_init(&t);
    rc = ledger_write_txn(s, &t, audit, err);
    store_txn_done(&t);
    return rc;
}

static int decode_audit(struct str text, struct arena *a, struct ledger_row *out,
                        struct err *err)
{
    struct node *m;

    if (row_parse(text, "a row of the audit log", a, &m, err))
        return -1;
    *out = (struct ledger_row){
        .number = row_number(m, "n"),
        .audit = {.now_ms = row_number(m, "at_ms"),
                  .actor = node_text(m, "actor"),
                  .job = node_text(m, "job"),
                  .source = node_text(m, "source"),
                  .action = node_text(m, "action"),
                  .object = node_text(m, "object"),
                  .verdict = node_text(m, "verdict"),
                  .message = node_text(m, "message"),
                  .digest = node_text(m, "digest"),
                  .revision_before = row_number(m, "revision_before"),
                  .revision = row_number(m, "revision"),
                  .count = row_number(m, "count"),
                  .first_ms = row_number(m, "first_ms")},
        .documents = node_get(m, STR("documents")),
        .previous = node_text(m, "previous"),
        .json = text,
    };
    return 0;
}

int ledger_audit_parse(struct str text, struct arena *a, struct ledger_audit *out, struct err *err)
{
    struct ledger_row row;

    if (decode_audit(text, a, &row, err))
        return -1;
    *out = row.audit;
    return 0;
}

/* From behind the row `from`, or from an end if that is 0. */
static int list_rows(struct store *s, int64_t from, bool descending, size_t limit, struct arena *a,
                     struct ledger_row **rows, size_t *count, struct err *err)
{
    struct store_range range = {.prefix = STR(LEDGER_AUDIT), .limit = limit, .descending = descending};
    struct ledger_row *list;
    struct store_kv *kvs;
    size_t n;

    if (from > 0)
        range.after = row_number_key(a, LEDGER_AUDIT, from);
    if (store_list(s, &range, a, &kvs, &n, NULL, err))
        return -1;
    list = ARENA_ARRAY(a, n, struct ledger_row);
    for (size_t i = 0; i < n; i++) {
        if (decode_audit(kvs[i].value, a, &list[i], err))
            return -1;
    }
    *rows = list;
    *count = n;
    return 0;
}

int ledger_audit_list(struct store *s, int64_t before, size_t limit, struct arena *a,
                      struct ledger_row **rows, size_t *count, struct err *err)
{
    return list_rows(s, before, true, limit, a, rows, count, err);
}

int ledger_audit_list_after(struct store *s, int64_t after, size_t limit, struct arena *a,
                            struct ledger_row **rows, size_t *count, struct err *err)
{
    return list_rows(s, after, false, limit, a, rows, count, err);
}

/* Append the leading rows that continue the chain. *has_more is set if all of them did. */
static int append_rows(struct store *s, struct store *from, bool *has_more, struct err *err)
{
    struct str hash = str_from(zeros);
    struct ledger_row *rows = NULL;
    size_t count = 0, taken = 0;
    struct store_txn t;
    struct err unread;
    struct node *head;
    int64_t seq, n = 0;
    int rc;

    store_txn_init(&t);
    rc = ledger_get_row(s, STR("/audit-head"), "the head of the audit log", &t.arena, &head, &seq,
                        err);
    if (rc == 0 && head) {
        n = row_number(head, "n");
        hash = node_text(head, "hash");
    }
    if (rc || list_rows(from, n, false, TRIM_BATCH, &t.arena, &rows, &count, &unread))
        count = 0; /* damage to the former database may be the reason for the restore */
    for (; taken < count && rows[taken].number == n + 1 && str_eq(rows[taken].previous, hash); taken++) {
        store_txn_put(&t, row_number_key(&t.arena, LEDGER_AUDIT, ++n), rows[taken].json);
        hash = hash_hex(rows[taken].json, &t.arena);
    }
    if (taken > 0) {
        store_txn_put(&t, STR("/audit-head"), encode_head(n, hash, &t.arena));
        rc = ledger_write_txn(s, &t, NULL, err);
    }
    *has_more = taken == TRIM_BATCH;
    store_txn_done(&t);
    return rc;
}

int ledger_audit_carry_over(struct store *s, struct store *before, struct err *err)
{
    bool has_more = true;

    while (has_more) {
        if (append_rows(s, before, &has_more, err))
            return -1;
    }
    return 0;
}

static int broken(int64_t n, const char *how, struct err *err)
{
    return err_set(err, ERR_CONFLICT, "audit row %lld %s: the log was tampered with", (long long)n,
                   how);
}

static int walk_page(struct store *s, struct ledger_chain *c, size_t limit, bool *more, struct err *err)
{
    struct store_range range = {.prefix = STR(LEDGER_AUDIT), .limit = limit};
    struct store_kv *kvs;
    struct arena a;
    size_t count;
    int rc;

    arena_init(&a);
    if (c->rows > 0)
        range.after = row_number_key(&a, LEDGER_AUDIT, c->n);
    rc = store_list(s, &range, &a, &kvs, &count, more, err);
    for (size_t i = 0; rc == 0 && i < count; i++) {
        struct str key = row_number_key(&a, LEDGER_AUDIT, c->n + 1);
        struct ledger_row row;

        if (!str_eq(kvs[i].key, key))
            rc = broken(c->n + 1, "is missing", err);
        else if (decode_audit(kvs[i].value, &a, &row, err) || row.number != c->n + 1)
            rc = broken(c->n + 1, "was changed", err);
        else if (!str_eq(row.previous, str_from(c->hash)))
            rc = broken(c->n, "was changed", err);
        if (rc)
            break;
        c->n++;
        memcpy(c->hash, hash_hex(kvs[i].value, &a).p, HEX);
        c->rows++;
    }
    arena_done(&a);
    return rc;
}

/* Where the rows that are kept begin. */
static int read_tail(struct store *s, struct ledger_chain *c, struct arena *a, struct err *err)
{
    struct node *tail;
    int64_t seq;

    *c = (struct ledger_chain){0};
    memcpy(c->hash, zeros, HEX);
    if (ledger_get_row(s, STR(TAIL), "the start of the audit log", a, &tail, &seq, err))
        return -1;
    if (!tail)
        return 0;
    c->n = row_number(tail, "n");
    if (!ledger_is_hash(node_text(tail, "hash")))
        return broken(c->n, "was changed", err);
    memcpy(c->hash, node_text(tail, "hash").p, HEX);
    return 0;
}

/* Only rows that fit the chain are removed, so that no trace of tampering is. */
int ledger_audit_trim(struct store *s, int64_t keep, bool *has_more, struct err *err)
{
    struct store_txn t;
    struct node *head = NULL;
    struct ledger_chain c;
    int64_t seq, excess = 0, first;
    bool more;
    int rc;

    store_txn_init(&t);
    rc = read_tail(s, &c, &t.arena, err) || ledger_get_row(s, STR("/audit-head"), "the head of the audit log", &t.arena, &head, &seq, err)
             ? -1
             : 0;
    first = c.n + 1;
    if (rc == 0 && head && keep > 0)
        excess = row_number(head, "n") - c.n - keep;
    *has_more = excess > TRIM_BATCH;
    if (excess > 0)
        rc = walk_page(s, &c, (size_t)MIN(excess, TRIM_BATCH), &more, err);
    if (rc == 0 && excess > 0 && c.n < first)
        rc = broken(first, "is missing", err);
    if (rc == 0 && excess > 0) {
        for (int64_t n = first; n <= c.n; n++)
            store_txn_delete(&t, row_number_key(&t.arena, LEDGER_AUDIT, n));
        store_txn_put(&t, STR(TAIL), encode_head(c.n, str_from(c.hash), &t.arena));
        rc = ledger_write_txn(s, &t, NULL, err);
    }
    store_txn_done(&t);
    return rc;
}

/* The chain must end where the head says. */
static int check_head(struct store *s, const struct ledger_chain *c, struct arena *a, struct err *err)
{
    struct node *head;
    int64_t seq;

    if (ledger_get_row(s, STR("/audit-head"), "the head of the audit log", a, &head, &seq, err))
        return -1;
    if (c->n != (head ? row_number(head, "n") : 0))
        return broken(c->n + 1, "is missing", err);
    if (head && !str_eq(node_text(head, "hash"), str_from(c->hash)))
        return broken(c->n, "was changed", err);
    return 0;
}

int ledger_audit_verify_step(struct store *s, struct ledger_chain *c, bool *is_done, struct err *err)
{
    struct ledger_chain tail;
    struct arena a;
    bool more = true;
    int rc;

    arena_init(&a);
    rc = read_tail(s, &tail, &a, err);
    if (rc == 0 && tail.n >= c->n) /* at the start, or trimming has overtaken the walk */
        *c = tail;
    if (rc == 0)
        rc = walk_page(s, c, PAGE, &more, err);
    if (rc == 0 && !more)
        rc = check_head(s, c, &a, err);
    *is_done = !more;
    arena_done(&a);
    return rc;
}

int ledger_audit_verify(struct store *s, int64_t *rows, struct err *err)
{
    struct ledger_chain c = {0};

    for (bool is_done = false; !is_done;) {
        if (ledger_audit_verify_step(s, &c, &is_done, err))
            return -1;
    }
    *rows = c.rows;
    return 0;
}
