/* Ejections: a host is put out, and its key refused from then on. */
#include "store/records/ledger_parts.h"

#include "mesh/base/clock.h"
#include "mesh/base/random.h"
#include "mesh/base/text.h"

struct str ledger_ejection_path(struct arena *a, struct str host)
{
    return arena_printf(a, LEDGER_EJECTIONS "%.*s", STR_ARG(host));
}

struct str ledger_encode_ejection(const struct ledger_ejection *e, struct arena *a)
{
    struct row_writer row;
    struct json_writer *w = row_begin(&row, ROW_BYTES);

    json_str(w, "host", e->host);
    json_str(w, "name", e->name);
    ledger_put_text(w, "reason", e->reason);
    json_str(w, "pin", e->pin);
    json_int(w, "at_ms", e->at_ms);
    json_int(w, "until_ms", e->until_ms);
    json_strs(w, "keys", e->keys, e->key_count);
    json_str_if(w, "offered", e->offered);
    return row_end(&row, a);
}

int ledger_find_offered(struct store *s, struct str host, struct arena *a, struct str *out,
                        struct err *err)
{
    struct node *row;
    struct buf words;
    int64_t seq;

    if (ledger_get_row(s, registry_workloads_path(a, host), "workloads", a, &row, &seq, err))
        return -1;
    buf_init(&words, ROW_BYTES);
    for (const struct node *n = node_first(row, "workloads"); n; n = n->next)
        buf_printf(&words, "%s%.*s/%.*s", words.n ? " " : "", STR_ARG(node_text(n, "ns")),
                   STR_ARG(node_text(n, "account")));
    *out = arena_str(a, buf_str(&words));
    buf_done(&words);
    return 0;
}

static bool has_key(const struct ledger_ejection *e, struct str pin)
{
    for (size_t i = 0; i < e->key_count; i++) {
        if (str_eq(e->keys[i], pin))
            return true;
    }
    return false;
}

/* Those of expired certificates count too, because connections outlast them. */
static int find_keys(struct store *s, struct ledger_ejection *e, struct arena *a, struct err *err)
{
    struct ledger_certificate *list;
    size_t n;

    if (ledger_certificate_list(s, e->host, STR_NONE, 0, a, &list, &n, err))
        return -1;
    e->keys = ARENA_ARRAY(a, MIN(n + 1, LEDGER_EJECTED_KEYS), struct str);
    e->keys[0] = e->pin; /* it covers the certificates that the ledger has lost */
    e->key_count = 1;
    for (size_t i = 0; i < n; i++) {
        if (list[i].pin.n == 0)
            continue;
        e->until_ms = MAX(e->until_ms, list[i].not_after_ms);
        if (e->key_count < LEDGER_EJECTED_KEYS && !has_key(e, list[i].pin))
            e->keys[e->key_count++] = list[i].pin;
    }
    return 0;
}

/* `h`, which was read at `seq`, is out. */
static void put_out(struct store_txn *t, struct registry_host *h, int64_t seq)
{
    struct str path = registry_host_path(&t->arena, h->id);

    h->state = REGISTRY_EJECTED;
    store_txn_if_seq(t, path, seq);
    store_txn_put(t, path, registry_encode_host(&t->arena, h));
    store_txn_delete(t, registry_workloads_path(&t->arena, h->id));
}

static void put_ejection(struct store_txn *t, const struct ledger_ejection *e)
{
    struct str row = ledger_encode_ejection(e, &t->arena);

    store_txn_put(t, ledger_ejection_path(&t->arena, e->host), row);
    store_txn_put(t, arena_printf(&t->arena, "/eject-pin/%.*s", STR_ARG(e->pin)), row);
}

int ledger_eject(struct store *s, struct str host, struct str reason,
                 const struct ledger_audit *audit, struct err *err)
{
    struct ledger_ejection e = {.reason = reason, .at_ms = audit ? audit->now_ms : clock_wall_ms()};
    struct registry_host h;
    struct store_txn t;
    int64_t seq;
    int rc;

    store_txn_init(&t);
    rc = ledger_get_host(s, host, &t.arena, &h, &seq, err);
    if (rc == 0 && !seq)
        rc = err_set(err, ERR_MISSING, "there is no host %.*s; weft get hosts lists them",
                     STR_ARG(host));
    if (rc == 0 && h.state == REGISTRY_EJECTED)
        rc = err_set(err, ERR_CONFLICT, "host %.*s is ejected already", STR_ARG(h.name));
    if (rc == 0) {
        e.host = h.id;
        e.name = h.name;
        e.pin = h.pin;
        rc = find_keys(s, &e, &t.arena, err);
    }
    if (rc == 0)
        rc = ledger_find_offered(s, h.id, &t.arena, &e.offered, err);
    /* Revocations have room for any number of keys. */
    if (rc == 0 && e.key_count == LEDGER_EJECTED_KEYS)
        rc = ledger_revoke(s, &t, &(struct ledger_loss){.host = &h, .now_ms = e.at_ms}, err);
    if (rc == 0) {
        put_out(&t, &h, seq);
        put_ejection(&t, &e);
        rc = ledger_write_txn(s, &t, audit, err);
    }
    store_txn_done(&t);
    return rc;
}

int ledger_eject_removed(struct store *s, const struct ledger_ejection *removal, struct str reason,
                         const struct ledger_audit *audit, struct err *err)
{
    struct ledger_ejection e = {.host = ledger_revoked_of(removal).host,
                                .name = removal->name,
                                .reason = reason,
                                .pin = removal->pin,
                                .at_ms = audit->now_ms,
                                .offered = removal->offered};
    struct arena a;
    int rc;

    if (ledger_ejected(s, e.pin))
        return err_set(err, ERR_CONFLICT, "host %.*s is ejected already", STR_ARG(e.name));
    arena_init(&a);
    rc = find_keys(s, &e, &a, err) || ledger_eject_again(s, &e, audit, err) ? -1 : 0;
    arena_done(&a);
    return rc;
}

int ledger_eject_again(struct store *s, const struct ledger_ejection *e, const struct ledger_audit *audit,
                       struct err *err)
{
    struct registry_host h;
    struct store_txn t;
    int64_t seq;
    int rc;

    if (e->host.n == 0 || e->host.n > 64 || str_has(e->host, '/') || !ledger_is_hash(e->pin))
        return err_set(err, ERR_INVALID, "an ejection needs the id of a host and the hash of its key");
    store_txn_init(&t);
    rc = ledger_get_host(s, e->host, &t.arena, &h, &seq, err);
    if (rc == 0 && !ledger_ejected(s, e->host)) {
        if (seq)
            put_out(&t, &h, seq);
        store_txn_if(&t, STORE_ABSENT, ledger_ejection_path(&t.arena, e->host));
        put_ejection(&t, e);
        rc = ledger_write_txn(s, &t, audit, err);
    }
    store_txn_done(&t);
    return rc;
}

static int decode_ejection(struct store *s, struct str text, struct arena *a, struct ledger_ejection *out,
                           struct err *err)
{
    const struct node *keys;
    struct node *m;

    if (row_parse(text, "an ejection", a, &m, err))
        return -1;
    *out = (struct ledger_ejection){.host = node_text(m, "host"),
                                    .name = node_text(m, "name"),
                                    .reason = node_text(m, "reason"),
                                    .pin = node_text(m, "pin"),
                                    .at_ms = row_number(m, "at_ms"),
                                    .until_ms = row_number(m, "until_ms"),
                                    .offered = node_text(m, "offered")};
    keys = node_get(m, STR("keys"));
    if (!keys) /* the first release did not write them */
        return find_keys(s, out, a, err);
    out->keys = ARENA_ARRAY(a, keys->count, struct str);
    for (const struct node *n = keys->first; n; n = n->next)
        out->keys[out->key_count++] = n->text;
    return 0;
}

int ledger_ejection_find(struct store *s, struct str host, struct arena *a, struct ledger_ejection *out,
                         struct err *err)
{
    struct store_kv kv;

    if (store_get(s, ledger_ejection_path(a, host), a, &kv, err))
        return -1;
    if (!kv.mod_seq)
        return err_set(err, ERR_MISSING, "host %.*s was not ejected", STR_ARG(host));
    return decode_ejection(s, kv.value, a, out, err);
}

int ledger_ejections_under(struct store *s, struct str prefix, struct arena *a,
                           struct ledger_ejection **out, size_t *count, struct err *err)
{
    struct store_range range = {.prefix = ledger_ejection_path(a, prefix)};
    struct ledger_ejection *list;
    struct store_kv *kvs;
    size_t n;

    if (store_list(s, &range, a, &kvs, &n, NULL, err))
        return -1;
    list = ARENA_ARRAY(a, n, struct ledger_ejection);
    for (size_t i = 0; i < n; i++) {
        if (decode_ejection(s, kvs[i].value, a, &list[i], err))
            return -1;
    }
    *out = list;
    *count = n;
    return 0;
}

int ledger_ejection_list(struct store *s, struct arena *a, struct ledger_ejection **out,
                         size_t *count, struct err *err)
{
    return ledger_ejections_under(s, STR(""), a, out, count, err);
}

int ledger_secret(struct store *s, uint8_t out[HASH_BYTES], struct err *err)
{
    struct arena a;
    struct node *m;
    int64_t seq;
    int rc;

    arena_init(&a);
    rc = ledger_get_row(s, STR(LEDGER_SECRET), "a secret", &a, &m, &seq, err);
    if (rc == 0 && !seq)
        rc = err_set(err, ERR_IO, LEDGER_SECRET " has not been written yet");
    else if (rc == 0 && !hex_decode(node_text(m, "key"), out, HASH_BYTES))
        rc = err_set(err, ERR_IO, LEDGER_SECRET " cannot be read: restore a backup");
    arena_done(&a);
    return rc;
}

int ledger_secret_make(struct store *s, struct err *err)
{
    uint8_t secret[HASH_BYTES];
    struct store_txn t;
    struct store_kv kv;
    struct buf hex;
    int rc;

    store_txn_init(&t);
    buf_init(&hex, HEX + 1);
    rc = store_get(s, STR(LEDGER_SECRET), &t.arena, &kv, err);
    if (rc == 0 && !kv.mod_seq) {
        random_bytes(secret, HASH_BYTES);
        hex_encode(&hex, secret, HASH_BYTES);
        store_txn_if(&t, STORE_ABSENT, STR(LEDGER_SECRET));
        store_txn_put(&t, STR(LEDGER_SECRET), row_of_str(&t.arena, "key", buf_str(&hex)));
        rc = ledger_write_txn(s, &t, NULL, err);
    }
    buf_done(&hex);
    store_txn_done(&t);
    return rc;
}

bool ledger_ejected(struct store *s, struct str host_or_pin)
{
    static const char *const folders[] = {"/eject/", "/eject-pin/"};
    bool found = false;
    struct arena a;

    arena_init(&a);
    for (size_t i = 0; i < COUNT(folders); i++) {
        struct store_kv kv;
        struct err ignored;

        /* Who cannot be looked up is refused. */
        if (store_get(s, arena_printf(&a, "%s%.*s", folders[i], STR_ARG(host_or_pin)), &a, &kv,
                      &ignored) ||
            kv.mod_seq)
            found = true;
    }
    arena_done(&a);
    return found;
}
