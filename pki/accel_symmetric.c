/* SHA-256 by Nettle and ChaCha20-Poly1305 by libsodium, for mbedTLS. Both use the processor's
 * special instructions, which mbedTLS does not. pki/accel.c says how the linker finds them.
 */
#define MBEDTLS_ALLOW_PRIVATE_ACCESS
#include <string.h>

#include <mbedtls/chachapoly.h>
#include <mbedtls/sha256.h>
#include <nettle/sha2.h>
#include <sodium.h>

#include "mesh/base/base.h"

/* Nettle 3.8 exports no compression function, but it compresses a whole block at once. */
int mbedtls_internal_sha256_process(mbedtls_sha256_context *c, const unsigned char data[64])
{
    struct sha256_ctx n;

    n.count = 0;
    n.index = 0;
    memcpy(n.state, c->state, sizeof(n.state));
    sha256_update(&n, SHA256_BLOCK_SIZE, data);
    memcpy(c->state, n.state, sizeof(n.state));
    explicit_bzero(n.state, sizeof(n.state));
    return 0;
}

/* Words 4 to 11 of the state are the key (RFC 8439, 2.3). */
static void get_key(const mbedtls_chachapoly_context *c,
                    unsigned char key[crypto_aead_chacha20poly1305_ietf_KEYBYTES])
{
    for (size_t i = 0; i < crypto_aead_chacha20poly1305_ietf_KEYBYTES; i++)
        key[i] = (unsigned char)(c->chacha20_ctx.state[4 + i / 4] >> i % 4 * 8);
}

__typeof__(mbedtls_chachapoly_encrypt_and_tag) __wrap_mbedtls_chachapoly_encrypt_and_tag;
__typeof__(mbedtls_chachapoly_auth_decrypt) __wrap_mbedtls_chachapoly_auth_decrypt;

int __wrap_mbedtls_chachapoly_encrypt_and_tag(mbedtls_chachapoly_context *c, size_t n,
                                              const unsigned char nonce[12],
                                              const unsigned char *aad, size_t aad_bytes,
                                              const unsigned char *in, unsigned char *out,
                                              unsigned char tag[16])
{
    unsigned char key[crypto_aead_chacha20poly1305_ietf_KEYBYTES];
    int rc;

    get_key(c, key);
    rc = crypto_aead_chacha20poly1305_ietf_encrypt_detached(out, tag, NULL, in, n, aad, aad_bytes,
                                                            NULL, nonce, key);
    explicit_bzero(key, sizeof(key));
    return rc == 0 ? 0 : MBEDTLS_ERR_CHACHAPOLY_BAD_STATE;
}

int __wrap_mbedtls_chachapoly_auth_decrypt(mbedtls_chachapoly_context *c, size_t n,
                                           const unsigned char nonce[12], const unsigned char *aad,
                                           size_t aad_bytes, const unsigned char tag[16],
                                           const unsigned char *in, unsigned char *out)
{
    unsigned char key[crypto_aead_chacha20poly1305_ietf_KEYBYTES];
    int rc;

    get_key(c, key);
    rc = crypto_aead_chacha20poly1305_ietf_decrypt_detached(out, NULL, in, n, tag, aad, aad_bytes,
                                                            nonce, key);
    explicit_bzero(key, sizeof(key));
    return rc == 0 ? 0 : MBEDTLS_ERR_CHACHAPOLY_AUTH_FAILED;
}
