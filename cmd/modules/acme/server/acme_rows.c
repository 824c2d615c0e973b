#include "cmd/modules/acme/server/acme_rows.h"

#include <string.h>

#include "mesh/base/hash.h"
#include "mesh/base/limits.h"
#include "mesh/base/text.h"
#include "mesh/format/json.h"
#include "mesh/format/json_writer.h"

#define ACCOUNTS           "/acme/account/"
#define ACCOUNT_HASH_BYTES 16u

struct str acme_row_name(struct arena *a, struct str ns, struct str name)
{
    return arena_printf(a, "%.*s/%.*s", STR_ARG(ns), STR_ARG(name));
}

static struct str certificate_key(struct arena *a, struct str name)
{
    return arena_printf(a, ACME_CERTIFICATES "%.*s", STR_ARG(name));
}

static struct str account_key(struct arena *a, struct str directory)
{
    uint8_t hash[HASH_BYTES];
    struct buf hex;
    struct str key;

    hash_sha256(directory, hash);
    buf_init(&hex, STORE_KEY_BYTES);
    hex_encode(&hex, hash, ACCOUNT_HASH_BYTES);
    key = arena_printf(a, ACCOUNTS "%.*s", STR_ARG(buf_str(&hex)));
    buf_done(&hex);
    return key;
}

static void wipe(struct str secret)
{
    if (secret.n)
        explicit_bzero((void *)(uintptr_t)secret.p, secret.n);
}

/* Reads the row. Its member `secret` is moved to *value, and no other copy of it stays in the
 * arena. */
static int get(struct store *s, struct str key, const char *secret, struct arena *a,
               struct node **out, struct str *value, struct err *err)
{
    struct store_kv kv;
    struct node *row;
    struct err ignored;

    *out = node_new(a, NODE_MAP);
    *value = STR_NONE;
    if (store_get(s, key, a, &kv, err))
        return -1;
    if (kv.mod_seq == 0)
        return 0;
    if (json_read(kv.value, a, &row, &ignored) == 0) {
        for (const struct node *n = row->first; n; n = n->next) {
            if (str_eq(n->key, str_from(secret)))
                *value = arena_str(a, n->text);
            else
                node_set(*out, arena_str(a, n->key), node_string(a, arena_str(a, n->text)));
        }
        wipe(node_text(row, secret));
    }
    wipe(kv.value);
    return 0;
}

/* Commits `text` and ends `t`. The text holds a private key, so both copies are wiped. */
static int put(struct store *s, struct store_txn *t, struct str key, struct buf *text,
               struct err *err)
{
    struct store_result result;
    int rc;

    store_txn_put(t, key, buf_str(text));
    rc = text->failed ? err_set(err, ERR_LIMIT, "%.*s is too large", STR_ARG(key))
                      : store_commit(s, t, &result, err);
    wipe(t->ops[0].value);
    wipe(buf_str(text));
    store_txn_done(t);
    buf_done(text);
    return rc;
}

int acme_row_read(struct store *s, struct str name, struct arena *a, struct acme_row *out,
                  struct err *err)
{
    struct node *n;
    struct str key;

    if (get(s, certificate_key(a, name), "privateKey", a, &n, &key, err))
        return -1;
    *out = (struct acme_row){.hosts = node_text(n, "hosts"),
                             .directory = node_text(n, "directory"),
                             .chain = node_text(n, "certificate"),
                             .key = key,
                             .failing_ms = (int64_t)node_uint(n, "failingSinceMs")};
    if (str_int(node_text(n, "retryAfterMs"), 0, INT64_MAX, &out->retry_after_ms)) {
        out->limited_by = node_text(n, "limitedBy");
        out->problem = node_text(n, "problem");
    }
    return 0;
}

int acme_row_write(struct store *s, struct str name, const struct acme_row *row, struct err *err)
{
    struct json_writer w;
    struct store_txn t;
    struct buf text;

    buf_init(&text, LIMIT_OBJECT_BYTES);
    w = json_writer(&text);
    json_object(&w, NULL);
    json_str(&w, "hosts", row->hosts);
    json_str(&w, "directory", row->directory);
    json_str(&w, "certificate", row->chain);
    json_str(&w, "privateKey", row->key);
    if (row->failing_ms)
        json_strf(&w, "failingSinceMs", "%lld", (long long)row->failing_ms);
    if (row->retry_after_ms) {
        json_strf(&w, "retryAfterMs", "%lld", (long long)row->retry_after_ms);
        json_str(&w, "limitedBy", row->limited_by);
        json_str(&w, "problem", row->problem);
    }
    json_end(&w);
    store_txn_init(&t);
    return put(s, &t, certificate_key(&t.arena, name), &text, err);
}

int acme_row_delete(struct store *s, struct str name, struct err *err)
{
    struct store_result result;
    struct store_txn t;
    int rc;

    store_txn_init(&t);
    store_txn_delete(&t, certificate_key(&t.arena, name));
    rc = store_commit(s, &t, &result, err);
    store_txn_done(&t);
    return rc;
}

int acme_challenge_write(struct store *s, struct str name, struct str document, struct err *err)
{
    struct store_result result;
    struct store_txn t;
    struct str key;
    int rc;

    store_txn_init(&t);
    key = arena_printf(&t.arena, ACME_CHALLENGES "%.*s", STR_ARG(name));
    if (document.n)
        store_txn_put(&t, key, document);
    else
        store_txn_delete(&t, key);
    rc = store_commit(s, &t, &result, err);
    wipe(t.ops[0].value);
    store_txn_done(&t);
    return rc;
}

int acme_account_read(struct store *s, struct str directory, struct arena *a, struct str *key,
                      struct err *err)
{
    struct node *n;

    return get(s, account_key(a, directory), "key", a, &n, key, err);
}

int acme_account_write(struct store *s, struct str directory, struct str key, struct err *err)
{
    struct json_writer w;
    struct store_txn t;
    struct buf text;

    buf_init(&text, LIMIT_OBJECT_BYTES);
    w = json_writer(&text);
    json_object(&w, NULL);
    json_str(&w, "directory", directory);
    json_str(&w, "key", key);
    json_end(&w);
    store_txn_init(&t);
    return put(s, &t, account_key(&t.arena, directory), &text, err);
}
