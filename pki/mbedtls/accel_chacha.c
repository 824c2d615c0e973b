/* ChaCha20-Poly1305 of whole messages for mbedTLS, by libsodium, which uses vector instructions on
 * x86-64. The linker redirects the calls (Makefile).
 *
 * Secrets: the key stays in mbedTLS's context.
 * Errors:  mbedTLS's codes.
 */
#define MBEDTLS_ALLOW_PRIVATE_ACCESS /* the key of a context */
#include <endian.h>
#include <string.h>

#include <mbedtls/chachapoly.h>
#include <sodium.h>

#define KEY_WORDS   8u
#define FIRST_BLOCK 1u /* block 0 is the key of Poly1305 */
#define NONCE_BYTES crypto_aead_chacha20poly1305_ietf_NPUBBYTES
#define TAG_BYTES   crypto_aead_chacha20poly1305_ietf_ABYTES

__typeof__(mbedtls_chachapoly_encrypt_and_tag) __wrap_mbedtls_chachapoly_encrypt_and_tag;
__typeof__(mbedtls_chachapoly_auth_decrypt) __wrap_mbedtls_chachapoly_auth_decrypt;

/* RFC 8439, 2.3: in the state, the key follows four constants. */
static void read_key(const mbedtls_chachapoly_context *c, uint32_t key[KEY_WORDS])
{
    for (size_t i = 0; i < KEY_WORDS; i++)
        key[i] = htole32(c->chacha20_ctx.state[4 + i]);
}

int __wrap_mbedtls_chachapoly_encrypt_and_tag(mbedtls_chachapoly_context *c, size_t bytes,
                                              const unsigned char nonce[NONCE_BYTES],
                                              const unsigned char *aad, size_t aad_bytes,
                                              const unsigned char *in, unsigned char *out,
                                              unsigned char tag[TAG_BYTES])
{
    uint32_t key[KEY_WORDS];
    int rc;

    read_key(c, key);
    rc = crypto_aead_chacha20poly1305_ietf_encrypt_detached(
        out, tag, NULL, in, bytes, aad, aad_bytes, NULL, nonce, (const unsigned char *)key);
    explicit_bzero(key, sizeof(key));
    return rc == 0 ? 0 : MBEDTLS_ERR_CHACHAPOLY_BAD_STATE;
}

/* Without an output libsodium only verifies, so that nothing but this branches on the result. */
int __wrap_mbedtls_chachapoly_auth_decrypt(mbedtls_chachapoly_context *c, size_t bytes,
                                           const unsigned char nonce[NONCE_BYTES],
                                           const unsigned char *aad, size_t aad_bytes,
                                           const unsigned char tag[TAG_BYTES],
                                           const unsigned char *in, unsigned char *out)
{
    uint32_t key[KEY_WORDS];
    int rc;

    read_key(c, key);
    if (crypto_aead_chacha20poly1305_ietf_decrypt_detached(
            NULL, NULL, in, bytes, tag, aad, aad_bytes, nonce, (const unsigned char *)key) != 0)
        rc = MBEDTLS_ERR_CHACHAPOLY_AUTH_FAILED;
    else
        rc = crypto_stream_chacha20_ietf_xor_ic(out, in, bytes, nonce, FIRST_BLOCK,
                                                (const unsigned char *)key);
    explicit_bzero(key, sizeof(key));
    if (rc != 0)
        explicit_bzero(out, bytes);
    return rc;
}
