/* The text of a private key, a passphrase, a password or a token.
 *
 * Any function that appends to a buf can fill `buf`. Its memory is wiped when it grows, when it is
 * cut and when it is freed, even on a thread for which mem_free does not wipe. Functions that
 * produce a key or a passphrase take this type, so that no caller keeps one in a plain buf.
 *
 * Ownership: the secret owns its memory until secret_done. buf_steal does not accept it.
 */
#pragma once

#include "mesh/base/buf.h"

struct secret {
    struct buf buf;
};

static inline void secret_init(struct secret *s, size_t max_bytes)
{
    *s = (struct secret){{.max = max_bytes, .is_secret = true}};
}

/* Wipes and frees the text. The secret may be used again; all zero is fine. */
static inline void secret_done(struct secret *s)
{
    buf_done(&s->buf);
}

static inline struct str secret_str(const struct secret *s)
{
    return buf_str(&s->buf);
}
