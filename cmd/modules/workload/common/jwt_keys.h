/* The keys that sign the JWTs of services (service_jwt.h), and their record.
 *
 * Flow:      one key signs. A next key is only listed, so that verifiers can learn it first. A
 *            former key is listed for JWT_KEYS_FORMER_MS, without its private part. Each change
 *            appends a new record, which the caller stores.
 * Ownership: decoded texts live in the arena. jwt_keys_wipe clears the private keys there.
 * Errors:    for people.
 * Threads:   one.
 * Limits:    JWT_KEYS_MAX.
 *
 * The keys are RSA, because some clouds accept only RS256. They are not part of the authority's
 * record: earlier releases rewrite that with only the members that they know.
 */
#pragma once

#include "mesh/base/arena.h"
#include "mesh/base/buf.h"
#include "mesh/base/err.h"

struct json_writer;

/* Limit (Tokens): Listed keys for the JWTs of services.
 * If exceeded: `weft ca jwks --new-key` is refused. */
#define JWT_KEYS_MAX        8u
#define JWT_KEYS_FORMER_MS  (24ll * 3600 * 1000)
#define JWT_KEYS_RECORD_MAX (64u << 10)

enum jwt_key_state { JWT_KEY_SIGNING, JWT_KEY_NEXT, JWT_KEY_FORMER };

struct jwt_key {
    enum jwt_key_state state;
    int64_t since_ms;       /* of that state, on the wall clock */
    struct str id, modulus; /* in base64url; the id is the thumbprint of RFC 7638 */
    struct str pem;         /* under the authority's passphrase; empty for a former key */
};

struct jwt_keys {
    struct jwt_key items[JWT_KEYS_MAX];
    size_t count;
    int64_t changed_ms;
};

/* An empty record has no keys. Any other has one that signs. */
int jwt_keys_decode(struct str record, struct arena *a, struct jwt_keys *out,
                    struct err *err) MUST_USE;
void jwt_keys_wipe(const struct jwt_keys *k);

/* The first key in that state, or NULL. */
const struct jwt_key *jwt_keys_find(const struct jwt_keys *k, enum jwt_key_state state);
const char *jwt_key_state_name(enum jwt_key_state state);
/* When the key leaves the list; INT64_MAX unless it is a former one. */
int64_t jwt_key_until_ms(const struct jwt_key *key);
/* Write the listed public keys as the member "keys" of an open object (RFC 7517). */
void jwt_keys_write_public(const struct jwt_keys *k, int64_t now_ms, struct json_writer *w);

/* ---- changes: each appends the record that follows ---- */

typedef int jwt_keys_change_fn(const struct jwt_keys *k, struct str passphrase, int64_t now_ms,
                               struct buf *record, struct err *err);

/* Make a key. It signs if it is the first, and is the next one otherwise. */
jwt_keys_change_fn jwt_keys_add;
/* Sign with the next key. */
jwt_keys_change_fn jwt_keys_use_next;
/* Keep only the key that signs. */
jwt_keys_change_fn jwt_keys_drop_others;

/* As ca_protect_record. */
int jwt_keys_protect(struct str record, struct str from, struct str to, struct buf *out,
                     size_t *changed, struct err *err) MUST_USE;
