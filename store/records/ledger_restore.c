/* Carry over into a restored database what must not be forgotten: the hosts that joined, were
 * removed or were ejected since the backup, the uses of join tokens, the revocations of grants and
 * labels, and the audit log. */
#include "store/records/ledger_parts.h"

#include "mesh/base/map.h"
#include "mesh/base/mem.h"
#include "store/records/label_rows.h"
#include "store/records/operator_rows.h"

#define PAGE     120u /* rows, and operations of one transaction */
#define RESTORED "/restored"

/* This overwrites even a newer row, because the more restrictive of the two ledgers wins. */
static int write_token(struct store *s, const struct ledger_token *t, struct err *err)
{
    struct store_txn txn;
    int rc;

    store_txn_init(&txn);
    store_txn_put(&txn, ledger_token_path(&txn.arena, t->id), ledger_encode_token(t, &txn.arena));
    rc = ledger_write_txn(s, &txn, NULL, err);
    store_txn_done(&txn);
    return rc;
}

/* Revoke a token whose uses and revocation since the backup are unknown. */
static int revoke_unknown(struct store *s, struct store *before, struct ledger_token *t,
                          struct arena *a, int64_t now_ms, size_t *revoked, struct err *err)
{
    struct ledger_token known;
    int64_t seq = 0;

    if (before && ledger_get_token(before, t->id, a, &known, &seq, err))
        return -1;
    if (seq || !ledger_token_is_usable(t, now_ms))
        return 0;
    t->revoked = t->is_revoked_by_restore = true;
    (*revoked)++;
    return write_token(s, t, err);
}

/* A token in both databases keeps the lower number of remaining uses. */
static int merge_token(struct store *s, struct ledger_token *t, struct arena *a, struct err *err)
{
    struct ledger_token own;
    int64_t seq;

    if (ledger_get_token(s, t->id, a, &own, &seq, err))
        return -1;
    if (seq) {
        t->uses_left = MIN(t->uses_left, own.uses_left);
        t->revoked = t->revoked || own.revoked;
    }
    return write_token(s, t, err);
}

static int merge_tokens(struct store *s, struct store *before, struct arena *a, int64_t now_ms,
                        struct ledger_carried *out, struct err *err)
{
    struct ledger_token *list;
    size_t n;

    if (ledger_token_list(s, a, &list, &n, err))
        return -1;
    for (size_t i = 0; i < n; i++) {
        if (revoke_unknown(s, before, &list[i], a, now_ms, &out->revoked_tokens, err))
            return -1;
    }
    if (!before)
        return 0;
    if (ledger_token_list(before, a, &list, &n, err))
        return -1;
    for (size_t i = 0; i < n; i++) {
        if (merge_token(s, &list[i], a, err))
            return -1;
    }
    return 0;
}

static int merge_ejections(struct store *s, struct store *before, struct arena *a,
                           const struct ledger_audit *audit, struct ledger_carried *out,
                           struct err *err)
{
    struct ledger_ejection *list;
    size_t n;

    if (ledger_ejection_list(before, a, &list, &n, err))
        return -1;
    for (size_t i = 0; i < n; i++) {
        struct ledger_audit one = *audit;

        if (ledger_ejected(s, list[i].host))
            continue;
        if (ledger_is_revocation(&list[i])) {
            if (ledger_revoke_again(s, &list[i], audit, err))
                return -1;
            continue;
        }
        one.object = list[i].host;
        if (ledger_eject_again(s, &list[i], &one, err))
            return -1;
        out->ejections++;
    }
    return 0;
}

/* An older backup has no secret, but agents return records that were sealed with the later one. */
static int merge_secret(struct store *s, struct store *before, struct arena *a, struct err *err)
{
    struct store_kv own, theirs;
    struct store_txn t;
    int rc;

    if (store_get(s, STR(LEDGER_SECRET), a, &own, err) ||
        store_get(before, STR(LEDGER_SECRET), a, &theirs, err))
        return -1;
    if (own.mod_seq || !theirs.mod_seq)
        return 0;
    store_txn_init(&t);
    store_txn_put(&t, STR(LEDGER_SECRET), theirs.value);
    rc = ledger_write_txn(s, &t, NULL, err);
    store_txn_done(&t);
    return rc;
}

/* ---- hosts ---- */

static int newest_ms(struct store *s, struct arena *a, int64_t *out, struct err *err)
{
    struct ledger_row *rows;
    size_t n = 0;

    if (ledger_audit_list(s, 0, 1, a, &rows, &n, err))
        return -1;
    *out = n ? rows[0].audit.now_ms : 0;
    return 0;
}

static int has_row(struct store *s, struct str key, struct arena *a, bool *found, struct err *err)
{
    struct store_kv kv;

    if (store_get(s, key, a, &kv, err))
        return -1;
    *found = *found || kv.mod_seq;
    return 0;
}

/* This key marks a host that returned after a restore, so that its old row cannot bring it back
 * again once it is removed. */
static struct str returned_path(struct arena *a, struct str id)
{
    return arena_printf(a, RESTORED "/%.*s", STR_ARG(id));
}

/* Give `holder` the name that it has in `before`, if that is free. */
static int rename_again(struct store *s, struct store *before, struct registry_host *holder,
                        struct store_txn *t, bool *is_renamed, struct err *err)
{
    struct arena *a = &t->arena;
    struct registry_host later;
    bool is_taken = false;
    int64_t seq;

    if (ledger_get_host(before, holder->id, a, &later, &seq, err) ||
        (seq && has_row(s, registry_name_path(a, later.name), a, &is_taken, err)))
        return -1;
    *is_renamed = seq && !is_taken;
    if (*is_renamed) {
        holder->name = later.name;
        store_txn_put(t, registry_host_path(a, holder->id), registry_encode_host(a, holder));
        store_txn_put(t, registry_name_path(a, holder->name), row_of_str(a, "id", holder->id));
    }
    return 0;
}

/* Add to `t` what frees the name of `h`. As at a join, an ejected host gives its name up, and so
 * does one that waits for approval. `before` may be NULL. */
static int free_name(struct store *s, struct store *before, const struct registry_host *h,
                     struct store_txn *t, bool *is_free, struct err *err)
{
    struct arena *a = &t->arena;
    struct registry_host holder;
    struct node *name;
    int64_t name_seq, seq = 0;

    if (ledger_get_row(s, registry_name_path(a, h->name), "a host's name", a, &name, &name_seq,
                       err) ||
        (name && ledger_get_host(s, node_text(name, "id"), a, &holder, &seq, err)))
        return -1;
    store_txn_if_seq(t, registry_name_path(a, h->name), name_seq);
    *is_free = !name;
    if (!seq)
        return 0;
    store_txn_if_seq(t, registry_host_path(a, holder.id), seq);
    if (before && rename_again(s, before, &holder, t, is_free, err))
        return -1;
    if (!*is_free && (holder.state == REGISTRY_EJECTED ||
                      (holder.state == REGISTRY_PENDING && h->state == REGISTRY_ACTIVE))) {
        store_txn_delete(t, registry_host_path(a, holder.id));
        store_txn_delete(t, registry_pin_path(a, holder.pin));
        store_txn_delete(t, registry_workloads_path(a, holder.id));
        *is_free = true;
    }
    return 0;
}

/* Add a host unless its id, name or key is in use, or it was ejected or removed. */
static int merge_host(struct store *s, struct store *before, struct str row,
                      const struct ledger_audit *audit, struct arena *a, struct ledger_carried *out,
                      struct err *err)
{
    struct ledger_audit one = *audit;
    struct registry_host h;
    struct store_txn t;
    struct str id;
    bool found = false, is_free = false;
    int rc;

    if (registry_decode_host(row, a, &h, err) || ledger_apply_revocations(s, &h, a, &found, err) ||
        has_row(s, registry_host_path(a, h.id), a, &found, err) ||
        has_row(s, registry_pin_path(a, h.pin), a, &found, err))
        return -1;
    if (found || h.state == REGISTRY_EJECTED || ledger_ejected(s, h.id) || ledger_ejected(s, h.pin))
        return 0;
    one.action = STR("host.join");
    one.object = h.id;
    one.message = STR("joined after the backup was made");
    store_txn_init(&t);
    rc = free_name(s, before, &h, &t, &is_free, err);
    if (rc == 0 && !is_free && out->lost_hosts++ < COUNT(out->lost_names))
        str_fit(out->lost_names[out->lost_hosts - 1], sizeof(*out->lost_names), h.name);
    if (rc || !is_free) {
        store_txn_done(&t);
        return rc;
    }
    id = row_of_str(&t.arena, "id", h.id);
    store_txn_put(&t, registry_host_path(&t.arena, h.id), registry_encode_host(&t.arena, &h));
    store_txn_put(&t, registry_name_path(&t.arena, h.name), id);
    store_txn_put(&t, registry_pin_path(&t.arena, h.pin), id);
    if (h.machine.n > 0)
        ledger_put_machine(&t, &h, NULL);
    store_txn_put(&t, returned_path(&t.arena, h.id), STR("{}"));
    rc = ledger_write_txn(s, &t, &one, err);
    store_txn_done(&t);
    out->hosts += rc == 0;
    return rc;
}

static int merge_hosts(struct store *s, struct store *before, const struct ledger_audit *audit,
                       struct ledger_carried *out, struct err *err)
{
    struct store_range range = {.prefix = STR("/reg/host/"), .limit = PAGE};
    struct arena keys, a;
    bool more = true;
    int rc = 0;

    arena_init(&keys);
    while (rc == 0 && more) {
        struct store_kv *rows;
        size_t n = 0;

        arena_init(&a);
        rc = store_list(before, &range, &a, &rows, &n, &more, err);
        for (size_t i = 0; rc == 0 && i < n; i++)
            rc = merge_host(s, before, rows[i].value, audit, &a, out, err);
        if (rc == 0 && n)
            range.after = arena_str(&keys, rows[n - 1].key);
        arena_done(&a);
    }
    arena_done(&keys);
    return rc;
}

/* ---- what hosts have lost ---- */

/* The ids of the hosts that the audit log names for the time after the backup. */
struct losses {
    struct map revoked, removed;
    bool is_complete; /* false if the log is damaged or does not reach back that far */
};

/* The object of these rows is "host NAME (ID)", or the id alone if a restore has repeated one. */
static void note_loss(const struct ledger_audit *row, struct losses *out)
{
    struct str rest = row->object, name, id = row->object;
    bool is_named = str_cut(&rest, '(', &name) && str_cut(&rest, ')', &id);

    if (is_named && str_eq(row->action, STR("host.revoke")))
        map_put(&out->revoked, id, out);
    if (str_eq(row->action, STR("host.remove")) || str_eq(row->action, STR("host.leave")))
        map_put(&out->removed, id, out);
}

static void find_losses(struct store *before, int64_t backup_ms, struct losses *out)
{
    int64_t after = 0;

    out->is_complete = true;
    for (size_t n = PAGE; out->is_complete && n == PAGE;) {
        struct ledger_row *rows;
        struct err unread;
        struct arena a;

        arena_init(&a);
        out->is_complete =
            ledger_audit_list_after(before, after, PAGE, &a, &rows, &n, &unread) == 0;
        for (size_t i = 0; out->is_complete && i < n; i++) {
            if (rows[i].audit.now_ms > backup_ms) {
                out->is_complete = after > 0 || rows[i].number == 1;
                note_loss(&rows[i].audit, out);
            }
            after = rows[i].number;
        }
        arena_done(&a);
    }
}

static bool has_lost_grant(const struct registry_host *h, const struct registry_host *later,
                           struct arena *a)
{
    struct registry_grant *all =
        ARENA_ARRAY(a, h->grant_count + later->grant_count + 1, struct registry_grant);
    size_t n = registry_join_grants(all, 0, later->grants, later->grant_count);

    return (h->unrestricted && !later->unrestricted) ||
           registry_join_grants(all, n, h->grants, h->grant_count) > n;
}

/* The whole list is taken, because a wide grant is often revoked in favour of narrower ones. */
static int take_grants(struct store *s, const struct registry_host *later,
                       const struct ledger_audit *audit, struct err *err)
{
    struct ledger_audit one = *audit;
    struct registry_host h;
    struct store_txn t;
    int64_t seq;
    int rc;

    store_txn_init(&t);
    rc = ledger_get_host(s, later->id, &t.arena, &h, &seq, err);
    if (rc == 0 && seq && has_lost_grant(&h, later, &t.arena)) {
        h.grants = later->grants;
        h.grant_count = later->grant_count;
        h.unrestricted = later->unrestricted;
        h.had_revocation = true;
        h.is_of_team = h.is_of_team || later->is_of_team;
        one.action = STR("host.revoke");
        one.object = h.id;
        one.message = STR("grants were revoked after the backup was made");
        store_txn_put(&t, registry_host_path(&t.arena, h.id), registry_encode_host(&t.arena, &h));
        rc = ledger_write_txn(s, &t, &one, err);
    }
    store_txn_done(&t);
    return rc;
}

/* Name the grants of `later` that the restored host lacks, and so may no longer use. */
static int list_lost_grants(struct store *s, const struct registry_host *later, struct arena *a,
                            struct ledger_carried *out, struct err *err)
{
    struct registry_grant *all;
    struct registry_host h;
    int64_t seq;
    size_t own, n;

    if (ledger_get_host(s, later->id, a, &h, &seq, err))
        return -1;
    if (!seq || later->state != REGISTRY_ACTIVE)
        return 0;
    all = ARENA_ARRAY(a, h.grant_count + later->grant_count + 1, struct registry_grant);
    own = registry_join_grants(all, 0, h.grants, h.grant_count);
    n = registry_join_grants(all, own, later->grants, later->grant_count);
    for (const struct registry_grant *g = all + own; g < all + n; g++) {
        if (out->lost_grants++ < COUNT(out->regrants))
            str_fit(out->regrants[out->lost_grants - 1], sizeof(*out->regrants),
                    arena_printf(a, "%.*s %.*s/%.*s", STR_ARG(h.name), STR_ARG(g->ns),
                                 STR_ARG(g->service)));
    }
    return 0;
}

/* A grant that was not used may leave no revocation behind, so the rows are compared. The audit
 * log tells a revoked grant from one that `before` never had, as when a restore is undone. */
static int merge_grants(struct store *s, struct store *before, const struct losses *losses,
                        const struct ledger_audit *audit, struct arena *a,
                        struct ledger_carried *out, struct err *err)
{
    struct store_range range = {.prefix = STR("/reg/host/")};
    struct store_kv *rows;
    size_t n = 0;
    int rc = store_list(before, &range, a, &rows, &n, NULL, err);

    for (size_t i = 0; rc == 0 && i < n; i++) {
        struct registry_host later;

        rc = registry_decode_host(rows[i].value, a, &later, err);
        if (rc == 0 && (!losses->is_complete || map_get(&losses->revoked, later.id)))
            rc = take_grants(s, &later, audit, err);
        if (rc == 0)
            rc = list_lost_grants(s, &later, a, out, err);
    }
    return rc;
}

static int remove_again(struct store *s, const struct registry_host *h,
                        const struct ledger_audit *audit, struct err *err)
{
    const struct ledger_loss loss = {.host = h, .now_ms = audit->now_ms};
    struct ledger_audit one = *audit;
    struct store_txn t;
    int rc;

    one.action = STR("host.remove");
    one.object = h->id;
    one.message = STR("removed after the backup was made");
    store_txn_init(&t);
    registry_delete_host_rows(&t, h);
    rc = ledger_revoke(s, &t, &loss, err) || ledger_write_txn(s, &t, &one, err) ? -1 : 0;
    store_txn_done(&t);
    return rc;
}

/* Remove the members that `before` has removed, and whose revocations it has deleted since. */
static int merge_removals(struct store *s, struct store *before, const struct losses *losses,
                          const struct ledger_audit *audit, struct arena *a, struct err *err)
{
    struct store_range range = {.prefix = STR("/reg/host/")};
    struct store_kv *rows;
    size_t n;

    if (store_list(s, &range, a, &rows, &n, NULL, err))
        return -1;
    for (size_t i = 0; i < n; i++) {
        struct registry_host h;
        bool is_member = false;

        if (registry_decode_host(rows[i].value, a, &h, err) ||
            has_row(before, rows[i].key, a, &is_member, err))
            return -1;
        if (is_member || h.state != REGISTRY_ACTIVE ||
            (losses->is_complete && !map_get(&losses->removed, h.id)))
            continue;
        if (remove_again(s, &h, audit, err))
            return -1;
    }
    return 0;
}

/* ---- when it was restored ---- */

static int note_restore(struct store *s, int64_t backup_ms, int64_t now_ms, struct err *err)
{
    struct row_writer row;
    struct json_writer *w = row_begin(&row, ROW_BYTES);
    struct store_txn t;
    int rc;

    json_int(w, "backup_ms", backup_ms);
    json_int(w, "at_ms", now_ms);
    store_txn_init(&t);
    store_txn_put(&t, STR(RESTORED), row_end(&row, &t.arena));
    rc = ledger_write_txn(s, &t, NULL, err);
    store_txn_done(&t);
    return rc;
}

int ledger_restored_at(struct store *s, int64_t *at_ms, struct err *err)
{
    struct node *restored;
    struct arena a;
    int64_t seq;
    int rc;

    arena_init(&a);
    rc = ledger_get_row(s, STR(RESTORED), "a restore", &a, &restored, &seq, err);
    *at_ms = rc == 0 && seq ? row_number(restored, "at_ms") : 0;
    arena_done(&a);
    return rc;
}

/* Sets *out if this database can have lost the host. */
typedef int loss_test(struct store *s, const struct registry_host *h, struct arena *a, bool *out,
                      struct err *err);

static int has_joined_since_backup(struct store *s, const struct registry_host *h, struct arena *a,
                                   bool *out, struct err *err)
{
    struct node *restored;
    int64_t seq;

    if (ledger_get_row(s, STR(RESTORED), "a restore", a, &restored, &seq, err))
        return -1;
    *out = seq && h->created_ms > row_number(restored, "backup_ms") &&
           h->created_ms <= row_number(restored, "at_ms");
    return 0;
}

/* Each removal of a host has a row that names its id. */
static int is_unknown_to_log(struct store *s, const struct registry_host *h, struct arena *a,
                             bool *out, struct err *err)
{
    const char *id = arena_printf(a, "(%.*s)", STR_ARG(h->id)).p;
    bool is_named = false;
    int64_t before = 0;
    int rc = 0;

    for (size_t n = PAGE; rc == 0 && n == PAGE && !is_named && !*out;) {
        struct ledger_row *rows;
        struct arena page = {0};

        rc = ledger_audit_list(s, before, PAGE, &page, &rows, &n, err);
        for (size_t i = 0; rc == 0 && i < n && !is_named && !*out; i++) {
            is_named = str_contains(rows[i].audit.object, id);
            *out = !is_named && rows[i].audit.now_ms < h->created_ms;
            before = rows[i].number;
        }
        arena_done(&page);
    }
    return rc;
}

static int readmit(struct store *s, struct str row, loss_test *test,
                   const struct ledger_audit *audit, struct arena *a, struct err *err)
{
    struct ledger_carried taken = {0};
    struct registry_host h;
    bool is_here = false, has_returned = false, is_lost = false, is_removed;

    if (registry_decode_host(row, a, &h, err) ||
        ledger_apply_revocations(s, &h, a, &is_removed, err) ||
        has_row(s, registry_host_path(a, h.id), a, &is_here, err) ||
        has_row(s, returned_path(a, h.id), a, &has_returned, err))
        return -1;
    is_removed = is_removed || (has_returned && !is_here) || ledger_ejected(s, h.id) ||
                 ledger_ejected(s, h.pin);
    if (!is_removed && test(s, &h, a, &is_lost, err))
        return -1;
    if (!is_lost)
        return err_set(err, ERR_DENIED,
                       "this host is no member (any more); join it again with a new token");
    if (merge_host(s, NULL, row, audit, a, &taken, err))
        return -1;
    return taken.hosts
               ? 0
               : err_set(
                     err, ERR_CONFLICT,
                     "another host has the name %.*s by now; join this one again with a new token",
                     STR_ARG(h.name));
}

int ledger_readmit_host(struct store *s, struct str row, const struct ledger_audit *audit,
                        struct arena *a, struct err *err)
{
    return readmit(s, row, has_joined_since_backup, audit, a, err);
}

/* A snapshot has lost the use of the token together with the host. */
static int repeat_use(struct store *s, struct str row, struct arena *a, struct err *err)
{
    struct registry_host h;
    struct ledger_token t;
    int64_t seq = 0;

    if (registry_decode_host(row, a, &h, err) ||
        (h.token.n > 0 && ledger_get_token(s, h.token, a, &t, &seq, err)))
        return -1;
    if (seq == 0 || t.uses_left <= 0)
        return 0;
    t.uses_left--;
    t.used_ms = MAX(t.used_ms, h.created_ms);
    return write_token(s, &t, err);
}

int ledger_readmit_forgotten_host(struct store *s, struct str row, const struct ledger_audit *audit,
                                  struct arena *a, struct err *err)
{
    return readmit(s, row, is_unknown_to_log, audit, a, err) ? -1 : repeat_use(s, row, a, err);
}

int ledger_carry_over(struct store *s, struct store *before, const struct ledger_audit *audit,
                      struct ledger_carried *out, struct err *err)
{
    int64_t own_ms = 0, before_ms = 0;
    struct losses losses = {0};
    struct arena a;
    int rc;

    *out = (struct ledger_carried){0};
    arena_init(&a);
    rc = newest_ms(s, &a, &own_ms, err) || (before && newest_ms(before, &a, &before_ms, err)) ||
                 note_restore(s, own_ms, audit->now_ms, err)
             ? -1
             : 0;
    if (rc == 0 && before)
        rc = ledger_audit_carry_over(s, before, err);
    if (rc == 0)
        rc = merge_tokens(s, before, &a, audit->now_ms, out, err);
    if (rc == 0)
        rc = operator_rows_carry_over(s, before, audit->now_ms, &out->revoked_operators, err);
    if (rc == 0 && before_ms > own_ms) {
        find_losses(before, own_ms, &losses);
        rc = merge_grants(s, before, &losses, audit, &a, out, err);
    }
    if (rc == 0 && before)
        rc = merge_secret(s, before, &a, err) || merge_ejections(s, before, &a, audit, out, err)
                 ? -1
                 : 0;
    if (rc == 0 && before_ms > own_ms)
        rc = merge_removals(s, before, &losses, audit, &a, err);
    if (rc == 0 && before)
        rc = label_rows_carry_over(s, before, own_ms, audit, &out->revoked_labels, err);
    if (rc == 0 && before_ms > own_ms) /* else those that are missing here were removed */
        rc = merge_hosts(s, before, audit, out, err);
    if (rc == 0 && before) /* an ejection names their keys; a renewal leaves no audit row */
        rc = ledger_certificate_merge(s, before, err);
    if (rc == 0 && before)
        rc = ledger_machines_carry_over(s, before, err);
    map_done(&losses.revoked);
    map_done(&losses.removed);
    arena_done(&a);
    return rc;
}
