#include "mesh/base/hash.h"

#include <nettle/hmac.h>
#include <nettle/sha1.h>
#include <nettle/sha2.h>
#include <string.h>

static const uint8_t *bytes_of(struct str s)
{
    return (const uint8_t *)(s.n ? s.p : "");
}

void hash_sha256_list(const struct str *parts, size_t count, uint8_t out[HASH_BYTES])
{
    struct sha256_ctx c;

    sha256_init(&c);
    for (size_t i = 0; i < count; i++)
        sha256_update(&c, parts[i].n, bytes_of(parts[i]));
    sha256_digest(&c, HASH_BYTES, out);
}

void hash_sha256_2(struct str a, struct str b, uint8_t out[HASH_BYTES])
{
    hash_sha256_list((const struct str[]){a, b}, 2, out);
}

void hash_sha256(struct str s, uint8_t out[HASH_BYTES])
{
    hash_sha256_list(&s, 1, out);
}

void hash_sha1(struct str s, uint8_t out[HASH_SHA1_BYTES])
{
    struct sha1_ctx c;

    sha1_init(&c);
    sha1_update(&c, s.n, bytes_of(s));
    sha1_digest(&c, HASH_SHA1_BYTES, out);
}

void hash_hmac(struct str key, struct str text, uint8_t out[HASH_BYTES])
{
    struct hmac_sha256_ctx c;

    hmac_sha256_set_key(&c, key.n, bytes_of(key));
    hmac_sha256_update(&c, text.n, bytes_of(text));
    hmac_sha256_digest(&c, HASH_BYTES, out);
}

bool hash_eq(const uint8_t a[HASH_BYTES], const uint8_t b[HASH_BYTES])
{
    unsigned difference = 0;

    for (size_t i = 0; i < HASH_BYTES; i++)
        difference |= (unsigned)(a[i] ^ b[i]);
    return difference == 0;
}

uint64_t hash_short(const uint8_t hash[HASH_BYTES])
{
    uint64_t first;

    memcpy(&first, hash, sizeof(first));
    return first;
}
