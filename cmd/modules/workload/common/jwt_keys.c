#include "cmd/modules/workload/common/jwt_keys.h"

#include <assert.h>

#include "mesh/base/bounded.h"
#include "mesh/base/secret.h"
#include "mesh/base/text.h"
#include "mesh/format/json.h"
#include "mesh/format/json_writer.h"
#include "pki/ca_parts.h"
#include "pki/der.h"
#include "pki/key_lock.h"
#include "pki/library.h"
#include "pki/library_parts.h"

#define RSA_BITS 2048u
#define EXPONENT "AQAB" /* 65537, which library_key_generate_rsa uses */

static const char *const states[] = {
    [JWT_KEY_SIGNING] = "signing", [JWT_KEY_NEXT] = "next", [JWT_KEY_FORMER] = "former"};

const char *jwt_key_state_name(enum jwt_key_state state)
{
    return states[state];
}

const struct jwt_key *jwt_keys_find(const struct jwt_keys *k, enum jwt_key_state state)
{
    for (size_t i = 0; i < k->count; i++) {
        if (k->items[i].state == state)
            return &k->items[i];
    }
    return NULL;
}

int64_t jwt_key_until_ms(const struct jwt_key *key)
{
    return key->state == JWT_KEY_FORMER ? key->since_ms + JWT_KEYS_FORMER_MS : INT64_MAX;
}

void jwt_keys_write_public(const struct jwt_keys *k, int64_t now_ms, struct json_writer *w)
{
    json_array(w, "keys");
    for (size_t i = 0; i < k->count; i++) {
        if (now_ms >= jwt_key_until_ms(&k->items[i]))
            continue;
        json_object(w, NULL);
        json_cstr(w, "kty", "RSA");
        json_cstr(w, "use", "sig");
        json_cstr(w, "alg", "RS256");
        json_str(w, "kid", k->items[i].id);
        json_str(w, "n", k->items[i].modulus);
        json_cstr(w, "e", EXPONENT);
        json_end(w);
    }
    json_end(w);
}

/* ---- the record ---- */

static bool read_time(const struct node *map, const char *name, int64_t *out)
{
    return str_int(node_text(map, name), 0, INT64_MAX / 2, out);
}

static bool decode_key(const struct node *n, struct jwt_key *out)
{
    size_t state = 0;

    while (state < COUNT(states) && !str_eq(node_text(n, "state"), str_from(states[state])))
        state++;
    if (state == COUNT(states))
        return false;
    *out = (struct jwt_key){.state = (enum jwt_key_state)state,
                            .id = node_text(n, "kid"),
                            .modulus = node_text(n, "n")};
    if (node_get(n, STR("key")) && node_get(n, STR("key"))->kind == NODE_STRING)
        out->pem = node_text(n, "key");
    return read_time(n, "since", &out->since_ms) && out->id.n && out->modulus.n &&
           (out->pem.n == 0) == (out->state == JWT_KEY_FORMER);
}

static size_t count_in_state(const struct jwt_keys *k, enum jwt_key_state state)
{
    size_t count = 0;

    for (size_t i = 0; i < k->count; i++)
        count += k->items[i].state == state;
    return count;
}

int jwt_keys_decode(struct str record, struct arena *a, struct jwt_keys *out, struct err *err)
{
    struct jwt_keys k = {0};
    const struct node *list;
    struct node *root;
    bool is_good;

    if (record.n == 0) {
        *out = k;
        return 0;
    }
    if (json_read(arena_str(a, record), a, &root, err))
        return -1;
    list = node_get(root, STR("keys"));
    is_good = list && list->count <= JWT_KEYS_MAX && read_time(root, "changed", &k.changed_ms);
    for (const struct node *n = is_good ? list->first : NULL; n && is_good; n = n->next)
        is_good = decode_key(n, &NEXT_IN(k.items, k.count));
    if (!is_good || count_in_state(&k, JWT_KEY_SIGNING) != 1 ||
        count_in_state(&k, JWT_KEY_NEXT) > 1)
        return err_set(err, ERR_INVALID,
                       "their record is not what weft writes; restore it from a backup");
    *out = k;
    return 0;
}

void jwt_keys_wipe(const struct jwt_keys *k)
{
    for (size_t i = 0; i < k->count; i++)
        key_wipe((char *)(uintptr_t)k->items[i].pem.p, k->items[i].pem.n);
}

/* Append the record, without the former keys that have left the list by `changed_ms`. */
static int encode(const struct jwt_keys *k, int64_t changed_ms, struct buf *record, struct err *err)
{
    struct json_writer w = json_writer(record);

    json_object(&w, NULL);
    json_int(&w, "changed", changed_ms);
    json_array(&w, "keys");
    for (const struct jwt_key *key = k->items; key < k->items + k->count; key++) {
        if (changed_ms >= jwt_key_until_ms(key))
            continue;
        json_object(&w, NULL);
        json_cstr(&w, "state", states[key->state]);
        json_int(&w, "since", key->since_ms);
        json_str(&w, "kid", key->id);
        json_str(&w, "n", key->modulus);
        json_str_if(&w, "key", key->pem);
        json_end(&w);
    }
    json_end(&w);
    json_end(&w);
    return record->failed ? err_set(err, ERR_LIMIT, "the keys for JWTs are too large") : 0;
}

/* ---- making a key ---- */

static struct str arena_base64url(struct arena *a, const void *bytes, size_t n)
{
    struct str text;
    struct buf b;

    buf_init(&b, JWT_KEYS_RECORD_MAX);
    base64url_encode(&b, bytes, n);
    text = arena_str(a, buf_str(&b));
    buf_done(&b);
    return text;
}

/* Set the modulus and the id from an RSAPrivateKey (RFC 8017, A.1.2). */
static void describe(struct str der, struct arena *a, struct jwt_key *out)
{
    struct str members = STR_NONE, version, modulus = STR_NONE;
    uint8_t hash[HASH_BYTES];
    struct json_writer w;
    struct buf b;
    int tag;

    (void)(der_next(&der, &tag, &members) && der_next(&members, &tag, &version) &&
           der_next(&members, &tag, &modulus)); /* the assertion covers it */
    assert(modulus.n == 1 + RSA_BITS / 8);      /* the first byte is the sign */
    out->modulus = arena_base64url(a, modulus.p + 1, modulus.n - 1);
    buf_init(&b, JWT_KEYS_RECORD_MAX);
    w = json_writer(&b);
    json_object(&w, NULL);
    json_cstr(&w, "e", EXPONENT);
    json_cstr(&w, "kty", "RSA");
    json_str(&w, "n", out->modulus);
    json_end(&w);
    hash_sha256(buf_str(&b), hash);
    buf_done(&b);
    out->id = arena_base64url(a, hash, sizeof(hash));
}

/* Generate a key, set its public members, and append its private part to `pem`. */
static int generate(struct str passphrase, struct arena *a, struct jwt_key *out, struct secret *pem,
                    struct err *err)
{
    struct key *key = NULL;
    struct secret der;
    int rc = -1;

    secret_init(&der, KEY_LOCK_PEM_MAX);
    if (pki_library_start() && library_key_generate_rsa(RSA_BITS, &der))
        key = key_parse_any(secret_str(&der), err);
    else
        (void)err_set(err, ERR_IO, "cannot generate an RSA key");
    if (key) {
        describe(secret_str(&der), a, out);
        rc = key_lock(key, passphrase, pem, err);
    }
    key_free(key);
    secret_done(&der);
    return rc;
}

/* ---- changes ---- */

int jwt_keys_add(const struct jwt_keys *k, struct str passphrase, int64_t now_ms,
                 struct buf *record, struct err *err)
{
    struct jwt_key key = {.state = k->count ? JWT_KEY_NEXT : JWT_KEY_SIGNING, .since_ms = now_ms};
    struct jwt_keys next = {0};
    struct arena a;
    struct secret pem;
    int rc;

    if (jwt_keys_find(k, JWT_KEY_NEXT))
        return err_set(err, ERR_CONFLICT,
                       "there is a new key already: sign with it (--use-new-key), or drop it "
                       "(--drop-other-keys)");
    for (size_t i = 0; i < k->count; i++) {
        if (now_ms < jwt_key_until_ms(&k->items[i]))
            NEXT_IN(next.items, next.count) = k->items[i];
    }
    if (next.count == JWT_KEYS_MAX)
        return err_set(err, ERR_CONFLICT,
                       "%u keys are listed, which is the limit: wait a day, or drop the former "
                       "ones (--drop-other-keys)",
                       JWT_KEYS_MAX);
    arena_init(&a);
    secret_init(&pem, KEY_LOCK_PEM_MAX);
    rc = generate(passphrase, &a, &key, &pem, err);
    if (rc == 0) {
        key.pem = secret_str(&pem);
        NEXT_IN(next.items, next.count) = key;
        rc = encode(&next, now_ms, record, err);
    }
    secret_done(&pem);
    arena_done(&a);
    return rc;
}

int jwt_keys_use_next(const struct jwt_keys *k, struct str passphrase, int64_t now_ms,
                      struct buf *record, struct err *err)
{
    const struct jwt_key *chosen = jwt_keys_find(k, JWT_KEY_NEXT);
    struct jwt_keys next = {.count = 1};
    struct key *unlocked;

    if (!chosen)
        return err_set(err, ERR_CONFLICT, "there is no new key: make one (--new-key)");
    unlocked = key_unlock(chosen->pem, passphrase, err);
    if (!unlocked)
        return err_wrap(err, "the new key");
    key_free(unlocked);
    next.items[0] = *chosen;
    next.items[0].state = JWT_KEY_SIGNING;
    next.items[0].since_ms = now_ms;
    for (size_t i = 0; i < k->count; i++) {
        struct jwt_key key = k->items[i];

        if (key.state == JWT_KEY_NEXT)
            continue;
        if (key.state == JWT_KEY_SIGNING)
            key.since_ms = now_ms;
        key.state = JWT_KEY_FORMER;
        key.pem = STR_NONE;
        NEXT_IN(next.items, next.count) = key;
    }
    return encode(&next, now_ms, record, err);
}

int jwt_keys_drop_others(const struct jwt_keys *k, struct str passphrase, int64_t now_ms,
                         struct buf *record, struct err *err)
{
    const struct jwt_key *signing = jwt_keys_find(k, JWT_KEY_SIGNING);

    (void)passphrase; /* jwt_keys_change_fn */
    if (!signing)
        return err_set(err, ERR_CONFLICT, "there is no key yet");
    return encode(&(struct jwt_keys){.items = {*signing}, .count = 1}, now_ms, record, err);
}

int jwt_keys_protect(struct str record, struct str from, struct str to, struct buf *out,
                     size_t *changed, struct err *err)
{
    struct jwt_keys k = {0};
    struct arena a;
    struct secret pem;
    int rc;

    arena_init(&a);
    secret_init(&pem, KEY_LOCK_PEM_MAX);
    rc = jwt_keys_decode(record, &a, &k, err);
    for (size_t i = 0; rc == 0 && i < k.count; i++) {
        struct str *key = &k.items[i].pem;

        buf_clear(&pem.buf);
        rc = key->n ? ca_protect_key(*key, from, to, &pem, err) : 0;
        if (rc == 0 && pem.buf.n) {
            key_wipe((char *)(uintptr_t)key->p, key->n);
            *key = arena_str(&a, secret_str(&pem));
            ++*changed;
        }
    }
    if (rc == 0 && k.count)
        rc = encode(&k, k.changed_ms, out, err);
    jwt_keys_wipe(&k);
    secret_done(&pem);
    arena_done(&a);
    return rc ? err_wrap(err, "the keys for JWTs") : 0;
}
