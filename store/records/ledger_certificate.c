/* Certificates that were issued: which there are, and whose.
 *
 * A host has one row, and further ones only if it holds more than ROW_CERTIFICATES. A renewal
 * rewrites its last row without the certificates that have expired. The last certificate of each
 * key stays while the host is a member: a connection outlasts its certificate, and is ended by the
 * revocation of its key. */
#include "store/records/ledger_parts.h"

#include <stdlib.h>
#include <string.h>

#include "mesh/base/map.h"
#include "mesh/base/mem.h"

#define PREFIX           "/certs/"
#define ROW_CERTIFICATES 64u
#define EXPIRED_KEEP_MS  3600000 /* for hosts whose clocks are slow */
#define PAGE             100u

struct certificates {
    struct ledger_certificate *items;
    size_t count, cap;
};

static void append(struct certificates *l, const struct ledger_certificate *c, struct arena *a)
{
    if (l->count == l->cap) {
        const struct ledger_certificate *old = l->items;

        l->cap = 2 * l->cap + 16;
        l->items = ARENA_ARRAY(a, l->cap, struct ledger_certificate);
        for (size_t i = 0; i < l->count; i++)
            l->items[i] = old[i];
    }
    l->items[l->count++] = *c;
}

/* ---- rows ---- */

static struct str host_prefix(struct arena *a, struct str host)
{
    return arena_printf(a, PREFIX "%.*s/", STR_ARG(host));
}

static struct str encode_row(const struct ledger_certificate *certs, size_t count, int64_t number, struct arena *a)
{
    struct row_writer row;
    struct json_writer *w = row_begin(&row, ROW_BYTES);

    json_str(w, "host", certs[0].host);
    json_int(w, "n", number);
    json_array(w, "certificates");
    for (const struct ledger_certificate *c = certs; c < certs + count; c++) {
        json_object(w, NULL);
        json_str(w, "serial", c->serial);
        json_str(w, "identity", c->identity);
        json_str_if(w, "pin", c->pin);
        json_int(w, "issued_ms", c->issued_ms);
        json_int(w, "not_after_ms", c->not_after_ms);
        json_bool(w, "names_holder", true); /* without it, release 0.8.0 gives false warnings */
        json_end(w);
    }
    json_end(w);
    return row_end(&row, a);
}

/* Append the certificates of a row. *number (may be NULL): the row's among those of its host. */
static int decode_row(const struct store_kv *kv, struct arena *a, struct certificates *out, int64_t *number, struct err *err)
{
    const struct node *list;
    struct node *row;

    if (row_parse(kv->value, "a row of certificates", a, &row, err))
        return -1;
    list = node_get(row, STR("certificates"));
    for (const struct node *m = list ? list->first : NULL; m; m = m->next) {
        const struct ledger_certificate c = {.serial = node_text(m, "serial"),
                                             .identity = node_text(m, "identity"),
                                             .host = node_text(row, "host"),
                                             .pin = node_text(m, "pin"),
                                             .issued_ms = row_number(m, "issued_ms"),
                                             .not_after_ms = row_number(m, "not_after_ms")};

        append(out, &c, a);
    }
    if (number)
        *number = row_number(row, "n");
    return 0;
}

/* Is `c` the certificate of its key that ends last? */
static bool is_last_of_key(const struct ledger_certificate *c, const struct ledger_certificate *all, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        if (all[i].not_after_ms > c->not_after_ms && str_eq(all[i].pin, c->pin))
            return false;
    }
    return c->pin.n > 0;
}

/* ---- adding ---- */

/* `certs[0]` is the first of its host; the others of that host are among the rest. A full transaction is committed. */
static int put_host(struct store *s, struct store_txn *t, const struct ledger_certificate *certs, size_t count, struct err *err)
{
    struct store_range range = {.limit = 1, .descending = true};
    struct certificates known = {0}, all = {0};
    struct store_kv *last;
    struct arena a;
    int64_t number = 0;
    size_t n = 0, stored;
    int rc;

    arena_init(&a);
    range.prefix = host_prefix(&a, certs[0].host);
    rc = store_list(s, &range, &a, &last, &n, NULL, err);
    if (rc == 0 && n)
        rc = decode_row(last, &a, &known, &number, err);
    stored = known.count;
    for (size_t i = 0; i < count; i++) {
        if (str_eq(certs[i].host, certs[0].host))
            append(&known, &certs[i], &a);
    }
    for (size_t i = 0; i < known.count; i++) {
        const struct ledger_certificate *c = &known.items[i];

        if (i >= stored || c->not_after_ms > certs[0].issued_ms - EXPIRED_KEEP_MS || is_last_of_key(c, known.items, known.count))
            append(&all, c, &a);
    }
    for (size_t i = 0; rc == 0 && i < all.count; i += ROW_CERTIFICATES, number++) {
        if (t->op_count >= STORE_TXN_OPS - 2 || t->bytes >= STORE_TXN_BYTES / 2) {
            rc = ledger_write_txn(s, t, NULL, err);
            store_txn_clear(t);
        }
        store_txn_put(t, arena_printf(&a, "%.*s%010lld", STR_ARG(range.prefix), (long long)number),
                      encode_row(all.items + i, MIN(all.count - i, ROW_CERTIFICATES), number, &a));
    }
    arena_done(&a);
    return rc;
}

int ledger_certificate_add(struct store *s, const struct ledger_certificate *certs, size_t count,
                           const struct ledger_audit *audit, struct err *err)
{
    struct store_txn *t;
    struct map hosts;
    int rc = 0;

    for (size_t i = 0; i < count; i++) {
        if (certs[i].serial.n == 0 || certs[i].serial.n > HEX || str_has(certs[i].serial, '/'))
            return err_set(err, ERR_INVALID, "a certificate needs its serial number in hex");
    }
    t = MEM_NEW(struct store_txn);
    store_txn_init(t);
    map_init(&hosts);
    for (size_t i = 0; rc == 0 && i < count; i++) {
        if (!map_put(&hosts, certs[i].host, t))
            rc = put_host(s, t, certs + i, count - i, err);
    }
    if (rc == 0 && count)
        rc = ledger_write_txn(s, t, audit, err);
    map_done(&hosts);
    store_txn_done(t);
    mem_free(t);
    return rc;
}

/* ---- listing ---- */

static int by_host_and_serial(const void *x, const void *y)
{
    const struct ledger_certificate *a = x, *b = y;
    int order = str_cmp(a->host, b->host);

    return order ? order : str_cmp(a->serial, b->serial);
}

/* Rows are read until there are `limit` certificates of hosts whose rows are all known. */
int ledger_certificate_list(struct store *s, struct str host, struct str after, size_t limit,
                            struct arena *a, struct ledger_certificate **out, size_t *count,
                            struct err *err)
{
    struct store_range range = {.prefix = host.n ? host_prefix(a, host) : STR(PREFIX), .limit = PAGE};
    struct ledger_certificate last = {.host = host, .serial = after};
    struct certificates all = {0};
    bool more = true;

    if (!host.n && str_cut(&last.serial, '/', &last.host))
        range.after = host_prefix(a, last.host);
    while (more && !(limit && all.count > limit && !str_eq(all.items[limit - 1].host, all.items[all.count - 1].host))) {
        struct certificates page = {0};
        struct store_kv *kvs;
        size_t n;

        if (store_list(s, &range, a, &kvs, &n, &more, err))
            return -1;
        for (size_t i = 0; i < n; i++) {
            range.after = kvs[i].key;
            if (decode_row(&kvs[i], a, &page, NULL, err))
                return -1;
        }
        for (size_t i = 0; i < page.count; i++) {
            if (by_host_and_serial(&page.items[i], &last) > 0)
                append(&all, &page.items[i], a);
        }
    }
    if (all.count)
        qsort(all.items, all.count, sizeof(*all.items), by_host_and_serial);
    *out = all.items;
    *count = limit ? MIN(all.count, limit) : all.count;
    return 0;
}

/* ---- moving ---- */

/* Append those of `from` that the store lacks, for `to` unless that is empty. */
static int add_missing(struct store *s, const struct certificates *from, struct str to, struct arena *a, struct certificates *out,
                       struct err *err)
{
    struct ledger_certificate *known = NULL;
    struct str host = STR_NONE;
    size_t n = 0;

    for (size_t i = 0; i < from->count; i++) {
        struct ledger_certificate c = from->items[i];

        c.host = to.n ? to : c.host;
        if (!str_eq(c.host, host) && ledger_certificate_list(s, c.host, STR_NONE, 0, a, &known, &n, err))
            return -1;
        host = c.host;
        if (!n || !bsearch(&c, known, n, sizeof(*known), by_host_and_serial))
            append(out, &c, a);
    }
    return 0;
}

static int copy_rows(struct store *s, struct store *from, struct str prefix, struct str to, struct err *err)
{
    struct store_range range = {.prefix = prefix, .limit = PAGE};
    struct arena keys, a;
    bool more = true;
    int rc = 0;

    arena_init(&keys);
    while (rc == 0 && more) {
        struct certificates page = {0}, missing = {0};
        struct store_kv *kvs;
        size_t n = 0;

        arena_init(&a);
        rc = store_list(from, &range, &a, &kvs, &n, &more, err);
        for (size_t i = 0; rc == 0 && i < n; i++)
            rc = decode_row(&kvs[i], &a, &page, NULL, err);
        if (rc == 0 && n) {
            range.after = arena_str(&keys, kvs[n - 1].key);
            rc = add_missing(s, &page, to, &a, &missing, err) ? -1 : ledger_certificate_add(s, missing.items, missing.count, NULL, err);
        }
        arena_done(&a);
    }
    arena_done(&keys);
    return rc;
}

int ledger_certificate_merge(struct store *s, struct store *from, struct err *err)
{
    return copy_rows(s, from, STR(PREFIX), STR_NONE, err);
}

int ledger_certificate_move(struct store *s, struct str from, struct str to, struct err *err)
{
    struct store_txn *t = MEM_NEW(struct store_txn);
    struct str prefix;
    int rc;

    store_txn_init(t);
    prefix = host_prefix(&t->arena, from);
    store_txn_delete_prefix(t, prefix);
    rc = copy_rows(s, s, prefix, to, err) ? -1 : ledger_write_txn(s, t, NULL, err);
    store_txn_done(t);
    mem_free(t);
    return rc;
}

/* ---- sweeping ---- */

/* The certificates of one host, for all its rows in a page. There are none unless it is a member. */
struct member {
    struct str host;
    struct ledger_certificate *certificates;
    size_t count;
};

static int read_member(struct store *s, struct str host, struct arena *a, struct member *m, struct err *err)
{
    struct registry_host h;
    int64_t seq;

    if (str_eq(m->host, host))
        return 0;
    *m = (struct member){.host = host};
    if (ledger_get_host(s, host, a, &h, &seq, err))
        return -1;
    return seq && h.state != REGISTRY_EJECTED ? ledger_certificate_list(s, host, STR_NONE, 0, a, &m->certificates, &m->count, err) : 0;
}

/* One page of rows: delete those in which everything is over. */
static int sweep_page(struct store *s, struct store_range *range, int64_t before_ms, struct arena *keys, bool *more, size_t *gone,
                      struct err *err)
{
    struct store_txn *t = MEM_NEW(struct store_txn);
    struct member m = {0};
    struct store_kv *kvs;
    size_t n = 0;
    int rc;

    store_txn_init(t);
    rc = store_list(s, range, &t->arena, &kvs, &n, more, err);
    for (size_t i = 0; rc == 0 && i < n; i++) {
        struct certificates row = {0};
        bool is_over = true;

        rc = decode_row(&kvs[i], &t->arena, &row, NULL, err);
        for (size_t k = 0; k < row.count; k++)
            is_over = is_over && row.items[k].not_after_ms < before_ms;
        for (size_t k = 0; rc == 0 && is_over && k < row.count; k++) {
            rc = read_member(s, row.items[k].host, &t->arena, &m, err);
            is_over = m.count == 0 || !is_last_of_key(&row.items[k], m.certificates, m.count);
        }
        if (rc == 0 && is_over) {
            store_txn_delete(t, kvs[i].key);
            *gone += row.count;
        }
    }
    if (rc == 0 && n)
        range->after = arena_str(keys, kvs[n - 1].key);
    if (rc == 0 && t->op_count)
        rc = ledger_write_txn(s, t, NULL, err);
    store_txn_done(t);
    mem_free(t);
    return rc;
}

int ledger_certificate_sweep(struct store *s, int64_t now_ms, int64_t keep_ms, size_t *removed,
                             struct err *err)
{
    struct store_range range = {.prefix = STR(PREFIX), .limit = PAGE};
    struct arena keys;
    size_t gone = 0;
    bool more = true;
    int rc = 0;

    arena_init(&keys);
    while (rc == 0 && more)
        rc = sweep_page(s, &range, now_ms - keep_ms, &keys, &more, &gone, err);
    arena_done(&keys);
    if (removed)
        *removed = gone;
    return rc;
}
