#include "mesh/base/aead.h"

#include <assert.h>
#include <nettle/memops.h>
#include <string.h>

#include "mesh/base/aes_gcm.h"
#include "mesh/base/buf.h"
#include "mesh/base/mem.h"
#include "mesh/base/random.h"

#define NONCE GCM_IV_SIZE
#define TAG   GCM_DIGEST_SIZE

bool aead_is_key_size(size_t n)
{
    return n == 16 || n == 24 || n == 32;
}

static void begin(struct aes_gcm *g, const struct aead_key *k, const uint8_t *nonce, struct str aad)
{
    assert(aead_is_key_size(k->size));
    aes_gcm_set_key(g, k->bytes, k->size);
    aes_gcm_start(g, nonce, NONCE);
    aes_gcm_authenticate(g, (const uint8_t *)aad.p, aad.n);
}

void aead_seal(const struct aead_key *k, struct str aad, struct str plain, struct buf *out)
{
    uint8_t *p = mem_alloc(plain.n + AEAD_OVERHEAD);
    struct aes_gcm g = {0};

    random_bytes(p, NONCE);
    begin(&g, k, p, aad);
    aes_gcm_crypt(&g, true, (const uint8_t *)plain.p, plain.n, p + NONCE);
    aes_gcm_tag(&g, p + NONCE + plain.n, TAG);
    explicit_bzero(&g, sizeof(g));
    buf_add(out, (struct str){(const char *)p, plain.n + AEAD_OVERHEAD});
    mem_free(p);
}

bool aead_open(const struct aead_key *k, struct str aad, struct str sealed, struct buf *out)
{
    const uint8_t *p = (const uint8_t *)sealed.p;
    size_t n = sealed.n - AEAD_OVERHEAD;
    uint8_t *plain, tag[TAG];
    bool is_authentic;
    struct aes_gcm g = {0};

    if (sealed.n < AEAD_OVERHEAD)
        return false;
    plain = mem_alloc(n);
    begin(&g, k, p, aad);
    aes_gcm_crypt(&g, false, p + NONCE, n, plain);
    aes_gcm_tag(&g, tag, TAG);
    explicit_bzero(&g, sizeof(g));
    is_authentic = memeql_sec(tag, p + NONCE + n, TAG);
    if (is_authentic)
        buf_add(out, (struct str){(const char *)plain, n});
    mem_free(plain);
    return is_authentic;
}
