#include "store/records/label_rows.h"

#include "store/records/ledger.h"
#include "store/records/row.h"

#define ADOPTED   "/labels-adopted"
#define CONFLICT  "the labels were changed meanwhile: try again"
#define ROW_BYTES (1u << 20)

static const char *const role_names[LABEL_ROLES] = {"asService", "asGateway", "byToken",
                                                    "inNamespace"};

bool label_list_has(const struct label_list *l, struct str label)
{
    for (size_t i = 0; i < l->count; i++) {
        if (str_eq(l->items[i], label))
            return true;
    }
    return false;
}

bool label_list_add(struct label_list *l, struct str label, struct arena *a)
{
    struct str *items;

    if (label_list_has(l, label))
        return false;
    items = ARENA_ARRAY(a, l->count + 1, struct str);
    for (size_t i = 0; i < l->count; i++)
        items[i] = l->items[i];
    items[l->count++] = label;
    l->items = items;
    return true;
}

bool label_list_remove(struct label_list *l, struct str label)
{
    size_t before = l->count;

    l->count = 0;
    for (size_t i = 0; i < before; i++) {
        if (!str_eq(l->items[i], label))
            l->items[l->count++] = l->items[i];
    }
    return l->count < before;
}

void label_row_grant(struct label_row *row, enum label_role role, struct str label, struct arena *a)
{
    (void)label_list_add(&row->roles[role], label, a);
    (void)label_list_remove(&row->revoked, label);
}

bool label_row_revoke(struct label_row *row, struct str label, struct arena *a)
{
    bool had = false;

    for (size_t r = 0; r < LABEL_ROLES; r++)
        had |= label_list_remove(&row->roles[r], label);
    if (label_list_add(&row->revoked, label, a) && row->revoked.count > LABEL_ROW_MAX)
        (void)label_list_remove(&row->revoked, row->revoked.items[0]);
    return had;
}

static struct str reservation_key(struct arena *a, struct str label)
{
    return arena_printf(a, LABEL_RESERVATIONS "%.*s", STR_ARG(label));
}

static struct str key_of(struct arena *a, struct str ns, struct str service)
{
    return arena_printf(a, LABEL_ROWS_PREFIX "%.*s/%.*s", STR_ARG(ns), STR_ARG(service));
}

static struct label_list decode_list(const struct node *m, const char *name, struct arena *a)
{
    const struct node *list = node_get(m, str_from(name));
    struct label_list out = {ARENA_ARRAY(a, list ? list->count : 0, struct str), 0};

    for (const struct node *n = list ? list->first : NULL; n; n = n->next)
        out.items[out.count++] = n->text;
    return out;
}

static int decode(struct str text, struct arena *a, struct label_row *out, struct err *err)
{
    struct node *m;

    if (row_parse(text, "the labels of a service", a, &m, err))
        return -1;
    for (size_t r = 0; r < LABEL_ROLES; r++)
        out->roles[r] = decode_list(m, role_names[r], a);
    out->revoked = decode_list(m, "revoked", a);
    out->changed_ms = row_number(m, "changed_ms");
    return 0;
}

int label_row_get(struct store *s, struct str ns, struct str service, struct arena *a,
                  struct label_row *out, struct err *err)
{
    struct store_kv kv;

    *out = (struct label_row){.ns = ns, .service = service};
    if (store_get(s, key_of(a, ns, service), a, &kv, err))
        return -1;
    return kv.mod_seq ? decode(kv.value, a, out, err) : 0;
}

static int list_rows(struct store *s, struct str prefix, struct arena *a, struct label_row **rows,
                     size_t *count, struct err *err)
{
    const struct store_range range = {.prefix = prefix};
    struct store_kv *list;

    if (store_list(s, &range, a, &list, count, NULL, err))
        return -1;
    *rows = ARENA_ARRAY(a, *count + 1, struct label_row);
    for (size_t i = 0; i < *count; i++) {
        struct label_row *row = &(*rows)[i];

        row->service = str_sub(list[i].key, sizeof(LABEL_ROWS_PREFIX) - 1, list[i].key.n);
        (void)str_cut(&row->service, '/', &row->ns);
        if (decode(list[i].value, a, row, err))
            return -1;
    }
    return 0;
}

int label_row_list(struct store *s, struct str ns, struct arena *a, struct label_row **rows,
                   size_t *count, struct err *err)
{
    return list_rows(s, ns.n ? key_of(a, ns, STR("")) : STR(LABEL_ROWS_PREFIX), a, rows, count,
                     err);
}

static struct str encode(const struct label_row *row, int64_t changed_ms, struct arena *a)
{
    struct row_writer text;
    struct json_writer *w = row_begin(&text, ROW_BYTES);

    for (size_t r = 0; r < LABEL_ROLES; r++)
        json_strs(w, role_names[r], row->roles[r].items, row->roles[r].count);
    json_strs(w, "revoked", row->revoked.items, row->revoked.count);
    json_int(w, "changed_ms", changed_ms);
    return row_end(&text, a);
}

int label_row_check(const struct label_row *row, struct err *err)
{
    for (size_t r = 0; r < LABEL_ROLES; r++) {
        size_t max = r == LABEL_OF_TOKEN ? LABEL_TOKEN_MAX : LABEL_ROW_MAX;

        if (row->roles[r].count > max)
            return err_set(err, ERR_LIMIT,
                           "service %.*s/%.*s can be granted %zu labels%s: revoke some",
                           STR_ARG(row->ns), STR_ARG(row->service), max,
                           r == LABEL_OF_TOKEN ? " by tokens" : "");
    }
    return 0;
}

int label_row_put(struct store *s, const struct label_row *row, const struct ledger_audit *audit,
                  struct err *err)
{
    const struct label_list *carried = &row->roles[LABEL_OF_TOKEN];
    struct store_txn t;
    int rc;

    if (label_row_check(row, err))
        return -1;
    store_txn_init(&t);
    store_txn_put(&t, key_of(&t.arena, row->ns, row->service),
                  encode(row, audit ? audit->now_ms : row->changed_ms, &t.arena));
    for (size_t i = 0; audit && i < carried->count; i++)
        store_txn_put(&t, reservation_key(&t.arena, carried->items[i]), STR("{}"));
    rc = audit ? ledger_audit_add(s, &t, audit, err) : 0;
    if (rc == 0)
        rc = row_commit(s, &t, CONFLICT, err);
    store_txn_done(&t);
    return rc;
}

int label_is_reserved(struct store *s, struct str label, bool *out, struct err *err)
{
    struct store_kv kv;
    struct arena a;
    int rc;

    arena_init(&a);
    rc = store_get(s, reservation_key(&a, label), &a, &kv, err);
    *out = rc != 0 || kv.mod_seq != 0;
    arena_done(&a);
    return rc;
}

/* ---- after a restore ---- */

static int carry_row(struct store *s, const struct label_row *from,
                     const struct ledger_audit *audit, struct arena *a, size_t *revoked,
                     struct err *err)
{
    const struct label_list *carried = &from->roles[LABEL_OF_TOKEN];
    struct ledger_audit one = *audit;
    struct label_row row;

    if (label_row_get(s, from->ns, from->service, a, &row, err))
        return -1;
    for (size_t i = 0; i < from->revoked.count; i++)
        *revoked += label_row_revoke(&row, from->revoked.items[i], a);
    for (size_t i = 0; i < carried->count && row.roles[LABEL_OF_TOKEN].count < LABEL_TOKEN_MAX; i++)
        label_row_grant(&row, LABEL_OF_TOKEN, carried->items[i], a);
    one.action = from->revoked.count ? STR("host.revoke") : STR("host.grant");
    one.object = arena_printf(a, "service %.*s/%.*s", STR_ARG(row.ns), STR_ARG(row.service));
    one.message = STR("labels that were changed after the backup was made");
    return label_row_put(s, &row, &one, err);
}

int label_rows_carry_over(struct store *s, struct store *before, int64_t backup_ms,
                          const struct ledger_audit *audit, size_t *revoked, struct err *err)
{
    struct label_row *rows;
    struct arena a;
    size_t count = 0;
    int rc;

    arena_init(&a);
    rc = list_rows(before, STR(LABEL_ROWS_PREFIX), &a, &rows, &count, err);
    for (size_t i = 0; rc == 0 && i < count; i++) {
        const struct label_row *row = &rows[i];

        if (row->changed_ms >= backup_ms && row->revoked.count + row->roles[LABEL_OF_TOKEN].count)
            rc = carry_row(s, row, audit, &a, revoked, err);
    }
    arena_done(&a);
    return rc;
}

/* ---- stores of earlier releases ---- */

void label_row_delete(struct store_txn *t, struct str ns, struct str service)
{
    store_txn_delete(t, key_of(&t->arena, ns, service));
}

int label_rows_are_adopted(struct store *s, bool *out, struct err *err)
{
    struct store_kv kv;
    struct arena a;
    int rc;

    arena_init(&a);
    rc = store_get(s, STR(ADOPTED), &a, &kv, err);
    *out = rc == 0 && kv.mod_seq != 0;
    arena_done(&a);
    return rc;
}

int label_rows_mark_adopted(struct store *s, struct err *err)
{
    struct store_txn t;
    int rc;

    store_txn_init(&t);
    store_txn_put(&t, STR(ADOPTED), row_of_int(&t.arena, "seq", store_seq(s)));
    rc = row_commit(s, &t, CONFLICT, err);
    store_txn_done(&t);
    return rc;
}
