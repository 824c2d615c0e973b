/* The key that seals a mesh's values in etcd, and the stages by which it is replaced.
 *
 * Flow:    every server accepts the new key; then each seals with it; then etcd_reseal.h seals the
 *          old values again; then every server forgets the other keys. A rotation that begins
 *          later keeps an earlier one from going on.
 * Format:  lines of 64 hex digits. The first is the key that seals. Further ones exist during a
 *          rotation only: all keys that are accepted, the newest last.
 * Threads: any; the functions are pure.
 */
#pragma once

#include "mesh/base/aead.h"
#include "mesh/base/err.h"

/* Limit (Servers): Keys of the store that unfinished rotations have left.
 * If exceeded: A further rotation is refused. */
#define ETCD_KEYS_MAX     16u
#define ETCD_KEY_TEXT_MAX 4096u /* bytes */

struct etcd_key {
    struct aead_key seal;
    struct aead_key accepted[ETCD_KEYS_MAX];
    size_t count; /* 0: no rotation is under way */
};

enum etcd_key_stage { ETCD_KEY_ACCEPT, ETCD_KEY_SEAL, ETCD_KEY_FORGET };

bool etcd_key_eq(const struct aead_key *a, const struct aead_key *b);
int etcd_key_parse(struct str text, struct etcd_key *out, struct err *err) MUST_USE;
void etcd_key_format(const struct etcd_key *k, struct buf *out);
/* A stage may be repeated. ERR_CONFLICT if another rotation has begun since. */
int etcd_key_advance(struct etcd_key *k, enum etcd_key_stage stage, const struct aead_key *next,
                     struct err *err) MUST_USE;
