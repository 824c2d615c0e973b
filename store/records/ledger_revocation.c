/* Revocations: the keys of certificates whose host was removed, or has lost the identity. */
#include <stdlib.h>

#include "mesh/base/bounded.h"
#include "mesh/base/text.h"
#include "mesh/schema/identity.h"
#include "store/records/ledger_parts.h"

#define BATCH_ROWS 16u  /* with LEDGER_EJECTED_KEYS each, they fit into one transaction */
#define ANY_NAME   ",*" /* ends the name if the host may not claim free names either */

bool ledger_is_revocation(const struct ledger_ejection *e)
{
    return str_has(e->host, '.');
}

struct ledger_revoked ledger_revoked_of(const struct ledger_ejection *e)
{
    struct ledger_revoked out = {0};
    struct str id = e->host, name = e->name;

    (void)str_next(&id, '.', &out.host);
    out.is_allow_list = str_eq(name, STR(IDENTITY_ALLOW_LIST));
    out.is_removal = !str_cut(&name, '/', &out.ns);
    if (!out.is_removal) {
        out.is_restricted = str_has(name, ',');
        (void)str_next(&name, ',', &out.account);
    }
    return out;
}

/* ---- new revocations ---- */

struct lost_key {
    struct str name; /* of its revocation */
    struct str pin;
    int64_t not_after_ms;
};

struct lost_keys {
    const struct ledger_loss *loss;
    struct arena *arena;
    struct lost_key *list;
    size_t count, capacity;
};

static int by_name_and_pin(const void *a, const void *b)
{
    const struct lost_key *x = a, *y = b;
    int order = str_cmp(x->name, y->name);

    return order ? order : str_cmp(x->pin, y->pin);
}

/* The name of the revocation that covers an identity. It is empty if the host keeps it. */
static struct str name_for(const struct lost_keys *k, struct str ns, struct str account)
{
    const struct ledger_loss *loss = k->loss;

    if (account.n == 0 || (!loss->keeps && str_starts(account, STR("host-"))))
        return loss->keeps ? STR_NONE : loss->host->name;
    if (loss->keeps && loss->keeps(loss, ns, account))
        return STR_NONE;
    return arena_printf(k->arena, "%.*s/%.*s%s", STR_ARG(ns), STR_ARG(account),
                        loss->host->unrestricted ? "" : ANY_NAME);
}

/* Add the pin that covers all keys of an identity, unless the host keeps that. */
static void add_holding(struct lost_keys *k, struct str ns, struct str account)
{
    const struct str name = name_for(k, ns, account);
    uint8_t pin[HASH_BYTES];

    if (!str_has(name, '/'))
        return;
    identity_holding_pin(k->loss->host->pin,
                         arena_printf(k->arena, "%.*s/%.*s", STR_ARG(ns), STR_ARG(account)), pin);
    NEXT_SLOT(k->list, k->count, k->capacity) =
        (struct lost_key){name, arena_hex(k->arena, pin, sizeof(pin)), 0};
}

/* An expired certificate counts too, because a connection outlasts it. */
static void add_certificate(struct lost_keys *k, const struct ledger_certificate *c)
{
    struct identity id;
    struct err ignored;
    struct str name;

    if (identity_parse(c->identity, &id, &ignored) || id.kind != IDENTITY_SERVICE)
        id = (struct identity){0};
    name = name_for(k, id.ns, id.account);
    if (name.n && c->pin.n)
        NEXT_SLOT(k->list, k->count, k->capacity) =
            (struct lost_key){name, c->pin, c->not_after_ms};
    add_holding(k, id.ns, id.account);
}

static void add_grants(struct lost_keys *k, const struct registry_host *h)
{
    add_holding(k, registry_host_namespace(h),
                arena_lower(k->arena, arena_printf(k->arena, "host-%.*s", STR_ARG(h->id))));
    for (const struct registry_grant *g = h->grants; g < h->grants + h->grant_count; g++) {
        if (registry_grant_is_named(g))
            add_holding(k, g->ns, g->account.n ? g->account : g->service);
    }
}

/* After a restore the ledger may lack whole identities, so what the host offers and what it was
 * granted count besides its certificates. */
static int find_lost_keys(struct store *s, struct str offered, struct lost_keys *k, struct err *err)
{
    const struct registry_host *former = k->loss->former;
    struct ledger_certificate *list;
    struct str word, ns;
    size_t n;

    if (ledger_certificate_list(s, k->loss->host->id, STR_NONE, 0, k->arena, &list, &n, err))
        return -1;
    k->capacity = 2 * n + offered.n + (former ? former->grant_count : 0) + 2;
    k->list = ARENA_ARRAY(k->arena, k->capacity, struct lost_key);
    for (size_t i = 0; i < n; i++)
        add_certificate(k, &list[i]);
    while (str_next(&offered, ' ', &word) && str_cut(&word, '/', &ns))
        add_holding(k, ns, word);
    if (former)
        add_grants(k, former);
    if (!k->loss->keeps) /* the host's own key covers every certificate that names it */
        NEXT_SLOT(k->list, k->count, k->capacity) =
            (struct lost_key){k->loss->host->name, k->loss->host->pin, 0};
    qsort(k->list, k->count, sizeof(*k->list), by_name_and_pin);
    return 0;
}

static struct ledger_ejection new_revocation(const struct ledger_loss *loss, struct str name,
                                             struct arena *a)
{
    const bool is_short_lived = loss->host->machine.n > 0 || loss->host->remove_after_ms > 0;
    char ulid[TEXT_ULID_MAX];

    return (struct ledger_ejection){
        .host = arena_printf(a, "%.*s.%s", STR_ARG(loss->host->id), text_ulid(loss->now_ms, ulid)),
        .name = name,
        .reason = !loss->keeps && is_short_lived ? STR(LEDGER_MACHINE_REMOVED) : STR_NONE,
        .pin = loss->host->pin,
        .at_ms = loss->now_ms,
        .until_ms = loss->now_ms};
}

/* Fill a revocation with the leading keys of its name. Returns how many entries were used. */
static size_t add_keys(struct ledger_ejection *e, const struct lost_key *keys, size_t count,
                       struct arena *a)
{
    size_t n = 0;

    e->keys = ARENA_ARRAY(a, MIN(count, LEDGER_EJECTED_KEYS), struct str);
    for (; n < count && str_eq(keys[n].name, e->name) && e->key_count < LEDGER_EJECTED_KEYS; n++) {
        e->until_ms = MAX(e->until_ms, keys[n].not_after_ms);
        if (e->key_count == 0 || !str_eq(e->keys[e->key_count - 1], keys[n].pin))
            NEXT_SLOT(e->keys, e->key_count, MIN(count, LEDGER_EJECTED_KEYS)) = keys[n].pin;
    }
    return n;
}

static void put_revocation(struct store_txn *t, const struct ledger_ejection *e)
{
    store_txn_put(t, ledger_ejection_path(&t->arena, e->host),
                  ledger_encode_ejection(e, &t->arena));
}

static int write_revocation(struct store *s, const struct ledger_ejection *e,
                            const struct ledger_audit *audit, struct err *err)
{
    struct store_txn t;
    int rc;

    store_txn_init(&t);
    put_revocation(&t, e);
    rc = ledger_write_txn(s, &t, audit, err);
    store_txn_done(&t);
    return rc;
}

int ledger_revoke(struct store *s, struct store_txn *t, const struct ledger_loss *loss,
                  struct err *err)
{
    struct ledger_ejection removal = new_revocation(loss, loss->host->name, &t->arena);
    struct lost_keys keys = {.loss = loss, .arena = &t->arena};
    struct str offered;
    size_t rows = 0;

    if (ledger_find_offered(s, loss->host->id, &t->arena, &offered, err) ||
        find_lost_keys(s, offered, &keys, err))
        return -1;
    for (size_t i = 0; i < keys.count;) {
        struct ledger_ejection e = new_revocation(loss, keys.list[i].name, &t->arena);

        i += add_keys(&e, keys.list + i, keys.count - i, &t->arena);
        if (removal.key_count == 0 && str_eq(e.name, removal.name))
            removal = e;
        else if (++rows < BATCH_ROWS)
            put_revocation(t, &e);
        else if (write_revocation(s, &e, NULL, err))
            return -1;
    }
    if (loss->allow_list_count > 0) {
        struct ledger_ejection e = new_revocation(loss, STR(IDENTITY_ALLOW_LIST), &t->arena);

        e.offered = loss->covered;
        e.keys = loss->allow_list;
        e.key_count = loss->allow_list_count;
        put_revocation(t, &e);
    }
    removal.offered = offered;
    if (!loss->keeps)
        put_revocation(t, &removal);
    return 0;
}

/* ---- later changes of a revocation ---- */

int ledger_revocation_put(struct store *s, const struct ledger_ejection *e, struct err *err)
{
    return write_revocation(s, e, NULL, err);
}

int ledger_revocation_lift(struct store *s, const struct ledger_ejection *e, struct str holder,
                           struct err *err)
{
    struct str host = ledger_revoked_of(e).host;
    struct ledger_ejection lifted = *e;

    if (!str_eq(host, holder) && ledger_certificate_move(s, host, holder, err))
        return -1;
    lifted.key_count = 0;
    return write_revocation(s, &lifted, NULL, err);
}

int ledger_revocation_delete(struct store *s, const struct str *ids, size_t count, struct err *err)
{
    struct store_txn t;
    int rc;

    store_txn_init(&t);
    for (size_t i = 0; i < count; i++)
        store_txn_delete(&t, ledger_ejection_path(&t.arena, ids[i]));
    rc = ledger_write_txn(s, &t, NULL, err);
    store_txn_done(&t);
    return rc;
}

size_t ledger_revocation_count(struct store *s, struct str host_id)
{
    struct ledger_ejection *list;
    size_t n, count = 0;
    struct err ignored;
    struct arena a;

    arena_init(&a);
    if (ledger_ejections_under(s, arena_printf(&a, "%.*s.", STR_ARG(host_id)), &a, &list, &n,
                               &ignored))
        n = 0;
    for (size_t i = 0; i < n; i++)
        count += !ledger_revoked_of(&list[i]).is_allow_list;
    arena_done(&a);
    return count;
}

static int find_removal(struct store *s, struct str prefix, struct str host, struct arena *a,
                        struct ledger_ejection *out, struct err *err)
{
    const struct ledger_ejection *last = NULL;
    struct ledger_ejection *list;
    size_t n;

    if (ledger_ejections_under(s, prefix, a, &list, &n, err))
        return -1;
    for (size_t i = 0; i < n; i++) {
        const struct ledger_revoked what = ledger_revoked_of(&list[i]);

        if (ledger_is_revocation(&list[i]) && what.is_removal &&
            (str_eq(list[i].name, host) || str_eq(what.host, host)) &&
            (!last || list[i].at_ms > last->at_ms))
            last = &list[i];
    }
    if (!last)
        return err_set(err, ERR_MISSING, "no host of that name or id (weft get hosts)");
    *out = *last;
    return 0;
}

int ledger_removal_find(struct store *s, struct str host, struct arena *a,
                        struct ledger_ejection *out, struct err *err)
{
    return find_removal(s, STR(""), host, a, out, err);
}

int ledger_removal_of(struct store *s, struct str host_id, struct arena *a,
                      struct ledger_ejection *out, struct err *err)
{
    return find_removal(s, arena_printf(a, "%.*s.", STR_ARG(host_id)), host_id, a, out, err);
}

/* ---- after a restore ---- */

/* Take from a host the grants that it cannot have had when the revocation was made. */
static void restrict_host(struct registry_host *h, const struct ledger_revoked *what)
{
    size_t n = 0;

    for (size_t i = 0; i < h->grant_count; i++) {
        if (!registry_grant_has_identity(&h->grants[i], what->ns, what->account))
            h->grants[n++] = h->grants[i];
    }
    h->grant_count = n;
    h->unrestricted = h->unrestricted && !what->is_restricted;
}

int ledger_apply_revocations(struct store *s, struct registry_host *h, struct arena *a,
                             bool *is_removed, struct err *err)
{
    struct ledger_ejection *list;
    size_t n;

    if (ledger_ejections_under(s, arena_printf(a, "%.*s.", STR_ARG(h->id)), a, &list, &n, err))
        return -1;
    *is_removed = false;
    for (size_t i = 0; i < n; i++) {
        const struct ledger_revoked what = ledger_revoked_of(&list[i]);

        if (what.is_removal)
            *is_removed = true;
        else if (list[i].key_count)
            restrict_host(h, &what);
    }
    return 0;
}

static bool is_another_identity(const struct ledger_loss *loss, struct str ns, struct str account)
{
    const struct ledger_revoked *what = loss->arg;

    return !str_eq(ns, what->ns) || !str_eq(account, what->account);
}

/* Repeat the change. The host may have got more certificates since the restore. */
static int repeat(struct store *s, struct store_txn *t, const struct ledger_ejection *e,
                  int64_t now_ms, struct err *err)
{
    const struct ledger_revoked what = ledger_revoked_of(e);
    struct registry_host h;
    struct ledger_loss loss = {.host = &h, .now_ms = now_ms, .arg = &what};
    struct str path = registry_host_path(&t->arena, what.host);
    int64_t seq;

    if (ledger_get_host(s, what.host, &t->arena, &h, &seq, err))
        return -1;
    if (!seq || h.state != REGISTRY_ACTIVE || (!what.is_removal && e->key_count == 0))
        return 0;
    store_txn_if_seq(t, path, seq);
    if (what.is_removal) {
        registry_delete_host_rows(t, &h);
    } else {
        restrict_host(&h, &what);
        store_txn_put(t, path, registry_encode_host(&t->arena, &h));
        loss.keeps = is_another_identity;
    }
    return ledger_revoke(s, t, &loss, err);
}

int ledger_revoke_again(struct store *s, const struct ledger_ejection *e,
                        const struct ledger_audit *audit, struct err *err)
{
    const struct ledger_revoked what = ledger_revoked_of(e);
    struct ledger_audit row = *audit;
    struct store_txn t;
    int rc;

    store_txn_init(&t);
    row.action = what.is_removal ? STR("host.remove") : STR("host.revoke");
    row.object = what.host;
    row.message = arena_printf(&t.arena, "%.*s, after the backup was made", STR_ARG(e->name));
    store_txn_if(&t, STORE_ABSENT, ledger_ejection_path(&t.arena, e->host));
    put_revocation(&t, e);
    rc = repeat(s, &t, e, audit->now_ms, err);
    if (rc == 0)
        rc = ledger_write_txn(s, &t, &row, err);
    store_txn_done(&t);
    return rc;
}
