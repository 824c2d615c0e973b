#include "store/records/operator_rows.h"

#include "mesh/base/map.h"
#include "store/records/ledger_parts.h"

static struct str path_of(struct arena *a, struct str id)
{
    return arena_printf(a, OPERATOR_ROWS_PREFIX "%.*s", STR_ARG(id));
}

static struct str use_path(struct arena *a, struct str id)
{
    return arena_printf(a, "/operator-use/%.*s", STR_ARG(id));
}

static struct str claims_path(struct arena *a, struct str id)
{
    return arena_printf(a, "/operator-claims/%.*s", STR_ARG(id));
}

/* The limit is stored in the role, so that a server before 0.4.0 refuses such a credential. */
#define READS_OWN ":own"

#define LOGIN_KEEP_MS 3600000

static void put_row(struct store_txn *t, const struct operator_row *r)
{
    struct row_writer row;
    struct json_writer *w = row_begin(&row, ROW_BYTES);

    json_str(w, "id", r->id);
    json_str(w, "name", r->name);
    json_str(w, "secret", r->secret);
    json_strf(w, "role", "%.*s%s", STR_ARG(r->role), r->reads_own ? READS_OWN : "");
    json_str_if(w, "namespaces", r->namespaces);
    json_str_if(w, "viewed", r->viewed);
    json_str_if(w, "creator", r->creator);
    json_str_if(w, "address", r->address);
    json_int(w, "created_ms", r->created_ms);
    json_int(w, "expires_ms", r->expires_ms);
    json_flag(w, "revoked", r->is_revoked);
    json_str_if(w, "provider", r->provider);
    json_str_if(w, "rules", r->rules);
    json_flag(w, "bounded", r->is_bounded);
    json_str_if(w, "login", r->login);
    json_str_if(w, "job", r->job);
    json_str_if(w, "spent", r->spent);
    if (r->spent_until_ms)
        json_int(w, "spent_until_ms", r->spent_until_ms);
    store_txn_put(t, path_of(&t->arena, r->id), row_end(&row, &t->arena));
}

static int write_row(struct store *s, const struct operator_row *row,
                     const struct ledger_audit *audit, struct err *err)
{
    struct store_txn t;
    int rc;

    store_txn_init(&t);
    put_row(&t, row);
    if (row->claims.n > 0)
        store_txn_put(&t, claims_path(&t.arena, row->id), row->claims);
    rc = ledger_write_txn(s, &t, audit, err);
    store_txn_done(&t);
    return rc;
}

static int read_row(struct str text, struct arena *a, struct operator_row *out, struct err *err)
{
    struct node *m;

    if (row_parse(text, "an operator's credential", a, &m, err))
        return -1;
    *out = (struct operator_row){.id = node_text(m, "id"),
                                 .name = node_text(m, "name"),
                                 .secret = node_text(m, "secret"),
                                 .role = node_text(m, "role"),
                                 .namespaces = node_text(m, "namespaces"),
                                 .viewed = node_text(m, "viewed"),
                                 .creator = node_text(m, "creator"),
                                 .address = node_text(m, "address"),
                                 .created_ms = row_number(m, "created_ms"),
                                 .expires_ms = row_number(m, "expires_ms"),
                                 .is_revoked = node_is_true(m, "revoked"),
                                 .provider = node_text(m, "provider"),
                                 .rules = node_text(m, "rules"),
                                 .is_bounded = node_is_true(m, "bounded"),
                                 .login = node_text(m, "login"),
                                 .job = node_text(m, "job"),
                                 .spent = node_text(m, "spent"),
                                 .spent_until_ms = row_number(m, "spent_until_ms")};
    out->reads_own = str_ends(out->role, STR(READS_OWN));
    if (out->reads_own)
        out->role.n -= sizeof(READS_OWN) - 1;
    return 0;
}

bool operator_row_is_valid(const struct operator_row *row, int64_t now_ms)
{
    return !row->is_revoked && row->expires_ms > now_ms;
}

struct str operator_row_actor(const struct operator_row *row, struct arena *a)
{
    return arena_printf(a, "%.*s (credential %.*s)", STR_ARG(row->name), STR_ARG(row->id));
}

int operator_row_find(struct store *s, struct str id, struct arena *a, struct operator_row *out,
                      struct err *err)
{
    struct store_kv kv;

    if (store_get(s, path_of(a, id), a, &kv, err))
        return -1;
    if (!kv.mod_seq)
        return err_set(err, ERR_MISSING, "there is no credential %.*s", STR_ARG(id));
    return read_row(kv.value, a, out, err);
}

int operator_claims_find(struct store *s, struct str id, struct arena *a, struct node **out,
                         struct err *err)
{
    int64_t seq;

    return ledger_get_row(s, claims_path(a, id), "the claims of a login", a, out, &seq, err);
}

int operator_row_list(struct store *s, struct arena *a, struct operator_row **rows, size_t *count,
                      struct err *err)
{
    const struct store_range range = {.prefix = STR(OPERATOR_ROWS_PREFIX)};
    struct operator_row *list;
    struct store_kv *kvs;
    size_t n;

    if (store_list(s, &range, a, &kvs, &n, NULL, err))
        return -1;
    list = ARENA_ARRAY(a, n + 1, struct operator_row);
    for (size_t i = 0; i < n; i++) {
        if (read_row(kvs[i].value, a, &list[i], err))
            return -1;
    }
    *rows = list;
    *count = n;
    return 0;
}

static int check_room(struct store *s, const struct operator_row *row, struct arena *a,
                      struct err *err)
{
    const bool is_login = row->spent.n > 0;
    struct operator_row *rows;
    size_t count, valid = 0, of_name = 0;

    if (operator_row_list(s, a, &rows, &count, err))
        return -1;
    for (size_t i = 0; i < count; i++) {
        if (str_eq(rows[i].id, row->id))
            return err_set(err, ERR_CONFLICT, "the random ID is in use; repeat the request");
        if (is_login && str_eq(rows[i].spent, row->spent) && !row->is_token_reusable) {
            (void)err_set(err, ERR_DENIED,
                          "this token was used for a login already; get a new one, or set "
                          "reusableToken in the rule if the issuer caches its tokens");
            return err_because(err, CAUSE_TOKEN_SPENT);
        }
        if (operator_row_is_valid(&rows[i], row->created_ms) && is_login == (rows[i].spent.n > 0)) {
            valid++;
            of_name += str_eq(rows[i].name, row->name);
        }
    }
    if (of_name >= (is_login ? OPERATOR_LOGINS_OF_NAME_MAX : OPERATOR_ROWS_OF_NAME_MAX))
        return err_set(err, ERR_LIMIT, "%.*s has %zu valid credentials; %s", STR_ARG(row->name),
                       of_name,
                       is_login ? "end each job with weft logout, or give its rule a shorter ttl"
                                : "revoke one first");
    if (valid >= (is_login ? OPERATOR_LOGINS_MAX : OPERATOR_ROWS_MAX))
        return err_set(err, ERR_LIMIT, "there are %zu valid credentials; revoke one first", valid);
    return 0;
}

int operator_row_add(struct store *s, const struct operator_row *row,
                     const struct ledger_audit *audit, struct err *err)
{
    struct arena a;
    int rc;

    arena_init(&a);
    rc = check_room(s, row, &a, err) ? -1 : write_row(s, row, audit, err);
    arena_done(&a);
    return rc;
}

static int commit_revoked(struct store *s, struct store_txn *t, const struct ledger_audit *audit,
                          struct str names, size_t *revoked, struct err *err)
{
    const size_t count = t->op_count;
    struct ledger_audit row = *audit;

    if (row.object.n == 0)
        row.object = names;
    if (ledger_write_txn(s, t, &row, err))
        return -1;
    *revoked += count;
    store_txn_clear(t);
    return 0;
}

int operator_rows_revoke_if(struct store *s,
                            bool (*fits)(void *arg, const struct operator_row *row), void *arg,
                            const struct ledger_audit *audit, size_t *revoked, struct err *err)
{
    struct operator_row *rows;
    struct store_txn t;
    struct arena a;
    struct str names = STR("");
    size_t count = 0;
    int rc;

    *revoked = 0;
    arena_init(&a);
    store_txn_init(&t);
    rc = operator_row_list(s, &a, &rows, &count, err);
    for (size_t i = 0; rc == 0 && i < count; i++) {
        if (fits(arg, &rows[i]) && operator_row_is_valid(&rows[i], audit->now_ms)) {
            rows[i].is_revoked = true;
            names = t.op_count
                        ? arena_printf(&a, "%.*s, %.*s", STR_ARG(names), STR_ARG(rows[i].name))
                        : rows[i].name;
            put_row(&t, &rows[i]);
        }
        if (t.op_count >= SWEEP_BATCH || (t.op_count && i + 1 == count))
            rc = commit_revoked(s, &t, audit, names, revoked, err);
    }
    store_txn_done(&t);
    arena_done(&a);
    return rc;
}

struct name_search {
    struct str id_or_name;
    bool is_known;
};

static bool is_named(void *arg, const struct operator_row *row)
{
    struct name_search *x = arg;
    const bool is = str_eq(row->id, x->id_or_name) || str_eq(row->name, x->id_or_name);

    x->is_known |= is;
    return is;
}

int operator_row_revoke(struct store *s, struct str id_or_name, const struct ledger_audit *audit,
                        size_t *revoked, struct err *err)
{
    struct name_search x = {.id_or_name = id_or_name};

    if (operator_rows_revoke_if(s, is_named, &x, audit, revoked, err))
        return -1;
    if (!x.is_known)
        return err_set(err, ERR_MISSING,
                       "no credential has the name or ID %.*s: weft operator list",
                       STR_ARG(id_or_name));
    return 0;
}

static bool is_old(const struct operator_row *row, int64_t now_ms, int64_t keep_ms)
{
    if (row->spent.n > 0 && !str_eq(row->role, STR("admin"))) /* the others create nothing */
        keep_ms = MIN(keep_ms, LOGIN_KEEP_MS);
    return MAX(row->expires_ms, row->spent_until_ms) < now_ms - keep_ms;
}

int operator_rows_sweep(struct store *s, int64_t now_ms, int64_t keep_ms, struct err *err)
{
    struct operator_row *rows;
    struct store_txn t;
    struct map creators;
    struct arena a;
    size_t count = 0;
    int rc;

    arena_init(&a);
    map_init(&creators);
    store_txn_init(&t);
    rc = operator_row_list(s, &a, &rows, &count, err);
    for (size_t i = 0; i < count; i++)
        map_put(&creators, rows[i].creator, &rows[i]);
    for (size_t i = 0; rc == 0 && i < count; i++) {
        if (is_old(&rows[i], now_ms, keep_ms) &&
            !map_get(&creators, operator_row_actor(&rows[i], &a))) {
            store_txn_delete(&t, path_of(&a, rows[i].id));
            store_txn_delete(&t, use_path(&a, rows[i].id));
            store_txn_delete(&t, claims_path(&a, rows[i].id));
        }
        if (t.op_count >= SWEEP_BATCH || (t.op_count && i + 1 == count)) {
            rc = ledger_write_txn(s, &t, NULL, err);
            store_txn_clear(&t);
        }
    }
    store_txn_done(&t);
    map_done(&creators);
    arena_done(&a);
    return rc;
}

/* ---- last use ---- */

int operator_use_find(struct store *s, struct str id, struct arena *a, struct operator_use *out,
                      struct err *err)
{
    struct node *m;
    int64_t seq;

    if (ledger_get_row(s, use_path(a, id), "the last use of a credential", a, &m, &seq, err))
        return -1;
    *out = m ? (struct operator_use){row_number(m, "at_ms"), node_text(m, "source")}
             : (struct operator_use){0};
    return 0;
}

int operator_use_put(struct store *s, struct str id, const struct operator_use *use,
                     struct err *err)
{
    struct operator_use stored = {0};
    struct store_kv credential;
    struct store_txn t;
    int rc;

    store_txn_init(&t);
    rc = store_get(s, path_of(&t.arena, id), &t.arena, &credential, err);
    if (rc == 0)
        rc = operator_use_find(s, id, &t.arena, &stored, err);
    if (rc == 0 && credential.mod_seq && use->at_ms > stored.at_ms) {
        struct row_writer row;
        struct json_writer *w = row_begin(&row, ROW_BYTES);

        json_int(w, "at_ms", use->at_ms);
        json_str(w, "source", use->source);
        store_txn_put(&t, use_path(&t.arena, id), row_end(&row, &t.arena));
        rc = ledger_write_txn(s, &t, NULL, err);
    }
    store_txn_done(&t);
    return rc;
}

/* ---- restore ---- */

static const struct operator_row *find_in(const struct operator_row *rows, size_t count,
                                          struct str id)
{
    for (size_t i = 0; i < count; i++) {
        if (str_eq(rows[i].id, id))
            return &rows[i];
    }
    return NULL;
}

/* Copy a credential that `s` lacks, with the claims of its login. */
static int copy_row(struct store *s, struct store *before, struct operator_row *row,
                    struct arena *a, struct err *err)
{
    struct store_kv claims;

    if (store_get(before, claims_path(a, row->id), a, &claims, err))
        return -1;
    row->claims = claims.mod_seq ? claims.value : STR_NONE;
    return write_row(s, row, NULL, err);
}

int operator_rows_carry_over(struct store *s, struct store *before, int64_t now_ms, size_t *revoked,
                             struct err *err)
{
    struct operator_row *own = NULL, *other = NULL;
    size_t own_count = 0, other_count = 0;
    struct arena a;
    int rc;

    arena_init(&a);
    rc = operator_row_list(s, &a, &own, &own_count, err);
    if (rc == 0 && before)
        rc = operator_row_list(before, &a, &other, &other_count, err);
    for (size_t i = 0; rc == 0 && i < own_count; i++) {
        const struct operator_row *known = find_in(other, other_count, own[i].id);

        if (!operator_row_is_valid(&own[i], now_ms) || (known && !known->is_revoked))
            continue;
        *revoked += !known;
        own[i].is_revoked = true;
        rc = write_row(s, &own[i], NULL, err);
    }
    for (size_t i = 0; rc == 0 && i < other_count; i++) {
        struct operator_use use;

        if ((!find_in(own, own_count, other[i].id) && copy_row(s, before, &other[i], &a, err)) ||
            operator_use_find(before, other[i].id, &a, &use, err) ||
            operator_use_put(s, other[i].id, &use, err))
            rc = -1;
    }
    arena_done(&a);
    return rc;
}
