/* The machines that an IdentityProvider has admitted. Every program on a machine can get its token,
 * so a machine joins once. After its host is removed it may join again, but not with the same
 * token and another key, nor once that host is ejected. */
#include "store/records/ledger_parts.h"

#include "mesh/base/text.h"

#define DIGEST_BYTES 16u

static struct str digest(struct str kind, struct str text, struct arena *a)
{
    uint8_t hash[HASH_BYTES];

    hash_sha256_2(kind, text, hash);
    return arena_hex(a, hash, DIGEST_BYTES);
}

/* Without a name of the machine, the row is that of its key, and serves only for counting. */
struct str ledger_machine_of(const struct ledger_join *j, struct arena *a)
{
    const struct ledger_admission *x = j->admission;
    struct str hash =
        x->machine.n ? digest(STR("machine "), x->machine, a) : digest(STR("key "), j->pin, a);

    return arena_printf(a, "%.*s/%.*s", STR_ARG(x->provider), STR_ARG(hash));
}

/* Hosts with the same grants count as a group, in whatever order a rule lists these. */
static struct str group_of(const struct registry_grant *grants, size_t count, struct arena *a)
{
    uint8_t sum[HASH_BYTES] = {0}, hash[HASH_BYTES];

    for (size_t i = 0; i < count; i++) {
        hash_sha256(arena_printf(a, "%.*s/%.*s", STR_ARG(grants[i].ns), STR_ARG(grants[i].service)),
                    hash);
        for (size_t k = 0; k < HASH_BYTES; k++)
            sum[k] = (uint8_t)(sum[k] + hash[k]);
    }
    return arena_hex(a, sum, DIGEST_BYTES);
}

void ledger_put_machine(struct store_txn *t, const struct registry_host *h,
                        const struct ledger_admission *x)
{
    struct row_writer row;
    struct json_writer *w = row_begin(&row, ROW_BYTES);

    json_str(w, "host", h->id);
    json_str(w, "group",
             x ? group_of(x->token.grants, x->token.grant_count, &t->arena)
               : group_of(h->grants, h->grant_count, &t->arena));
    if (x)
        json_str_if(w, "conditions", x->conditions);
    if (x && x->machine.n > 0) {
        json_str(w, "pin", h->pin);
        json_str(w, "spent", x->spent);
        json_int(w, "spent_until_ms", x->spent_until_ms);
    }
    store_txn_put(t, registry_machine_path(&t->arena, h->machine), row_end(&row, &t->arena));
}

int ledger_find_machine(struct store *s, const struct ledger_join *j, struct arena *a,
                        struct registry_host *out, bool *is_member, int64_t *seq, struct err *err)
{
    int64_t host_seq = 0;
    struct node *m;

    *is_member = false;
    if (ledger_get_row(s, registry_machine_path(a, ledger_machine_of(j, a)), "a machine", a, &m,
                       seq, err) ||
        (m && ledger_get_host(s, node_text(m, "host"), a, out, &host_seq, err)))
        return -1;
    if (m && ledger_ejected(s, node_text(m, "host")))
        return err_set(err, ERR_DENIED,
                       "this machine was ejected from the mesh; an administrator lets it join "
                       "again, on the server: weft host remove %.*s",
                       STR_ARG(host_seq ? out->name : node_text(m, "host")));
    if (!host_seq && str_eq(node_text(m, "spent"), j->admission->spent) &&
        j->admission->spent.n > 0 && !str_eq(node_text(m, "pin"), j->pin))
        return err_set(err, ERR_DENIED, "this token has admitted a host already; get a new one");
    if (host_seq && !str_eq(out->pin, j->pin))
        return err_set(err, ERR_CONFLICT,
                       "this machine has joined already with another key, as the host %.*s at "
                       "%.*s. If it was installed anew: weft host remove %.*s. If not, somebody "
                       "else has used its token: weft host eject %.*s. If several machines have "
                       "this name in their tokens, the rule needs another machineClaim",
                       STR_ARG(out->name), STR_ARG(out->address), STR_ARG(out->name),
                       STR_ARG(out->name));
    *is_member = host_seq != 0;
    return 0;
}

int ledger_check_machine(struct store *s, const struct ledger_join *join, struct arena *a,
                         struct err *err)
{
    struct registry_host host;
    bool is_member;
    int64_t seq;

    return ledger_find_machine(s, join, a, &host, &is_member, &seq, err);
}

/* A rule is known by its grants or by its conditions, so a change of either keeps its hosts. */
static bool is_in_group(const struct node *machine, struct str group, struct str conditions)
{
    return str_eq(node_text(machine, "group"), group) ||
           (conditions.n > 0 && str_eq(node_text(machine, "conditions"), conditions));
}

int ledger_group_members(struct store *s, const struct ledger_admission *x, struct arena *a,
                         struct registry_host **out, size_t *count, struct err *err)
{
    const struct store_range range = {
        .prefix = registry_machine_path(a, arena_printf(a, "%.*s/", STR_ARG(x->provider)))};
    const struct str group = group_of(x->token.grants, x->token.grant_count, a);
    struct registry_host *hosts;
    struct store_kv *rows;
    size_t row_count, n = 0;

    if (store_list(s, &range, a, &rows, &row_count, NULL, err))
        return -1;
    hosts = ARENA_ARRAY(a, row_count + 1, struct registry_host);
    for (size_t i = 0; i < row_count; i++) {
        struct node *m;
        int64_t seq = 0;

        if (row_parse(rows[i].value, "a machine", a, &m, err) ||
            (is_in_group(m, group, x->conditions) &&
             ledger_get_host(s, node_text(m, "host"), a, &hosts[n], &seq, err)))
            return -1;
        n += seq && hosts[n].state != REGISTRY_EJECTED;
    }
    *out = hosts;
    *count = n;
    return 0;
}

int ledger_check_group(struct store *s, const struct ledger_admission *x, struct arena *a,
                       struct err *err)
{
    const struct store_range range = {
        .prefix = registry_machine_path(a, arena_printf(a, "%.*s/", STR_ARG(x->provider))),
        .keys_only = true};
    struct registry_host *hosts;
    struct store_kv *keys;
    size_t machines, members = 0;

    if (x->hosts_max == 0)
        return 0;
    if (store_list(s, &range, a, &keys, &machines, NULL, err) ||
        (machines >= x->hosts_max && ledger_group_members(s, x, a, &hosts, &members, err)))
        return -1;
    if (members >= x->hosts_max)
        return err_set(err, ERR_LIMIT,
                       "the provider %.*s has admitted %zu hosts by this rule or with its "
                       "services, which is its maxHosts; stop or remove one, or raise it",
                       STR_ARG(x->provider), members);
    return 0;
}

/* Find the row of the machine that has or had this host. *out is NULL if there is none. */
static int find_by_host(struct store *s, struct str host, struct arena *a, struct str *key,
                        struct node **out, struct err *err)
{
    const struct store_range range = {.prefix = registry_machine_path(a, STR(""))};
    struct store_kv *rows;
    size_t count;

    if (store_list(s, &range, a, &rows, &count, NULL, err))
        return -1;
    for (size_t i = 0; i < count; i++) {
        *key = rows[i].key;
        if (row_parse(rows[i].value, "a machine", a, out, err))
            return -1;
        if (str_eq(node_text(*out, "host"), host))
            return 0;
    }
    *out = NULL;
    return 0;
}

int ledger_find_unnamed_machine(struct store *s, struct str host, struct arena *a,
                                struct str *provider, struct err *err)
{
    struct str key = STR_NONE;
    struct node *m;

    *provider = STR_NONE;
    if (find_by_host(s, host, a, &key, &m, err))
        return -1;
    key = str_sub(key, registry_machine_path(a, STR("")).n, key.n);
    if (m && !node_get(m, STR("pin")))
        (void)str_cut(&key, '/', provider);
    return 0;
}

int ledger_forget_ejected_machine(struct store *s, struct str host,
                                  const struct ledger_audit *audit, struct err *err)
{
    struct str key = STR_NONE;
    struct store_txn t;
    struct node *m;
    int rc;

    store_txn_init(&t);
    rc = find_by_host(s, host, &t.arena, &key, &m, err);
    if (rc == 0 && !(m && ledger_ejected(s, host)))
        rc = err_set(err, ERR_MISSING, "no host of that name or id (weft get hosts)");
    if (rc == 0) {
        store_txn_delete(&t, key);
        rc = ledger_write_txn(s, &t, audit, err);
    }
    store_txn_done(&t);
    return rc;
}

static int is_forgotten(struct store *s, const struct store_kv *row, int64_t now_ms, bool *out,
                        struct err *err)
{
    struct store_range revocations = {.limit = 1, .keys_only = true};
    struct store_kv host, *found;
    struct node *m;
    struct arena a;
    size_t count = 0;
    int rc;

    arena_init(&a);
    rc = row_parse(row->value, "a machine", &a, &m, err);
    if (rc == 0) {
        revocations.prefix = ledger_ejection_path(&a, node_text(m, "host")); /* and its ejection */
        if (store_get(s, registry_host_path(&a, node_text(m, "host")), &a, &host, err) ||
            store_list(s, &revocations, &a, &found, &count, NULL, err))
            rc = -1;
    }
    *out = rc == 0 && !host.mod_seq && count == 0 && row_number(m, "spent_until_ms") < now_ms;
    arena_done(&a);
    return rc;
}

int ledger_machine_sweep(struct store *s, int64_t now_ms, struct err *err)
{
    struct store_range range = {0};
    struct store_kv *rows;
    struct store_txn t;
    struct arena a;
    size_t count = 0;
    int rc;

    arena_init(&a);
    store_txn_init(&t);
    range.prefix = registry_machine_path(&a, STR(""));
    rc = store_list(s, &range, &a, &rows, &count, NULL, err);
    for (size_t i = 0; rc == 0 && i < count; i++) {
        bool is;

        rc = is_forgotten(s, &rows[i], now_ms, &is, err);
        if (is) {
            store_txn_if_seq(&t, rows[i].key, rows[i].mod_seq);
            store_txn_delete(&t, rows[i].key);
        }
        if (rc == 0 && (t.op_count >= SWEEP_BATCH || (t.op_count && i + 1 == count))) {
            rc = ledger_write_txn(s, &t, NULL, err);
            store_txn_clear(&t);
        }
    }
    store_txn_done(&t);
    arena_done(&a);
    return rc;
}

int ledger_machines_carry_over(struct store *s, struct store *before, struct err *err)
{
    struct store_range range = {0};
    struct store_kv *rows;
    struct store_txn t;
    struct arena a;
    size_t count = 0;
    int rc;

    arena_init(&a);
    store_txn_init(&t);
    range.prefix = registry_machine_path(&a, STR(""));
    rc = store_list(before, &range, &a, &rows, &count, NULL, err);
    for (size_t i = 0; rc == 0 && i < count; i++) {
        struct registry_host h;
        struct node *m;
        int64_t seq = 0;

        if (row_parse(rows[i].value, "a machine", &a, &m, err) ||
            ledger_get_host(s, node_text(m, "host"), &a, &h, &seq, err))
            rc = -1;
        else if (seq || ledger_ejected(s, node_text(m, "host")))
            store_txn_put(&t, rows[i].key, rows[i].value);
        if (rc == 0 && (t.op_count >= SWEEP_BATCH || (t.op_count && i + 1 == count))) {
            rc = ledger_write_txn(s, &t, NULL, err);
            store_txn_clear(&t);
        }
    }
    store_txn_done(&t);
    arena_done(&a);
    return rc;
}
