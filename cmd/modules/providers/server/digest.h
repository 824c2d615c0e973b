/* Digests of parts of an IdentityProvider. They are stored, so their form must not change.
 *
 * Threads: pure.
 */
#pragma once

#include "mesh/base/arena.h"
#include "mesh/base/buf.h"
#include "mesh/base/hash.h"
#include "mesh/base/text.h"

static inline void digest_add_texts(struct buf *b, const struct str *texts, size_t count)
{
    buf_printf(b, "%zu:", count);
    for (size_t i = 0; i < count; i++) {
        buf_printf(b, "%zu:", texts[i].n);
        buf_add(b, texts[i]);
    }
}

/* Return the SHA-256 of the buffer in hex, and free the buffer. */
static inline struct str digest_finish(struct buf *b, struct arena *a)
{
    uint8_t hash[HASH_BYTES];

    hash_sha256(buf_str(b), hash);
    buf_done(b);
    return arena_hex(a, hash, sizeof(hash));
}
