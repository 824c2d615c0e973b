/* Private keys by mbedTLS. Signatures are verified by Nettle where it is faster, or the only one
 * that can. */
#include <string.h>

#include <nettle/eddsa.h>
#include <nettle/rsa.h>
#include <psa/crypto.h>

#include "mesh/base/mem.h"
#include "pki/library_parts.h"
#include "pki/mbedtls/native.h"

#define SPKI_MAX 4096u
#define DER_MAX  16384u /* of a private key */

struct library_key {
    mbedtls_pk_context pk;
};

struct library_verifier {
    mbedtls_pk_context pk;
    struct rsa_public_key rsa;
    uint8_t edwards[ED25519_KEY_SIZE];
};

static const uint8_t *octets(struct str s)
{
    return (const uint8_t *)s.p;
}

/* ---- private keys ---- */

mbedtls_pk_context *key_mbedtls(const struct key *k)
{
    return &k->native->pk;
}

struct library_key *library_key_parse(struct str text, bool is_pem, struct str passphrase)
{
    struct library_key *k = MEM_NEW(struct library_key);

    mbedtls_pk_init(&k->pk);
    if (mbedtls_pk_parse_key(&k->pk, octets(text), text.n + is_pem,
                             passphrase.n ? octets(passphrase) : NULL, passphrase.n, key_random,
                             NULL) == 0)
        return k;
    library_key_free(k);
    return NULL;
}

void library_key_free(struct library_key *k)
{
    if (k)
        mbedtls_pk_free(&k->pk);
    mem_free(k);
}

/* mbedTLS writes DER at the end of the space, and returns its length. */
static bool add_der(struct buf *out, const uint8_t *space, size_t size, int n)
{
    if (n > 0)
        buf_add(out, (struct str){(const char *)space + size - (size_t)n, (size_t)n});
    return n > 0 && !out->failed;
}

bool library_key_spki(const struct library_key *k, struct buf *out)
{
    uint8_t der[SPKI_MAX];

    return add_der(out, der, sizeof(der), mbedtls_pk_write_pubkey_der(&k->pk, der, sizeof(der)));
}

bool library_key_write(const struct library_key *k, struct secret *out)
{
    uint8_t *der = mem_zalloc(DER_MAX);
    const bool is_written =
        add_der(&out->buf, der, DER_MAX, mbedtls_pk_write_key_der(&k->pk, der, DER_MAX));

    key_wipe(der, DER_MAX);
    mem_free(der);
    return is_written;
}

bool library_key_fits(const struct library_key *k, const struct x509 *x)
{
    const mbedtls_x509_crt *crt = (const mbedtls_x509_crt *)x->native;

    return mbedtls_pk_check_pair(&crt->pk, &k->pk, key_random, NULL) == 0;
}

bool library_key_generate_rsa(unsigned bits, struct secret *der)
{
    psa_key_attributes_t attributes = psa_key_attributes_init();
    uint8_t *bytes = mem_alloc(DER_MAX);
    psa_key_id_t id = 0;
    size_t n = 0;
    bool is_made;

    psa_set_key_type(&attributes, PSA_KEY_TYPE_RSA_KEY_PAIR);
    psa_set_key_bits(&attributes, bits);
    psa_set_key_usage_flags(&attributes, PSA_KEY_USAGE_EXPORT);
    is_made = psa_generate_key(&attributes, &id) == PSA_SUCCESS &&
              psa_export_key(id, bytes, DER_MAX, &n) == PSA_SUCCESS;
    (void)psa_destroy_key(id); /* it is only in memory */
    buf_add(&der->buf, (struct str){(const char *)bytes, n});
    key_wipe(bytes, DER_MAX);
    mem_free(bytes);
    return is_made && !der->buf.failed;
}

bool library_key_sign(const struct library_key *k, const uint8_t sha256[HASH_BYTES],
                      struct buf *out)
{
    /* mbedTLS wants it writable but does not write: the tables of P-256 are static. */
    mbedtls_pk_context *pk = (mbedtls_pk_context *)(uintptr_t)&k->pk;
    uint8_t signature[MBEDTLS_PK_SIGNATURE_MAX_SIZE];
    size_t n = 0;

    if (mbedtls_pk_sign(pk, MBEDTLS_MD_SHA256, sha256, HASH_BYTES, signature, sizeof(signature), &n,
                        key_random, NULL))
        return false;
    buf_add(out, (struct str){(const char *)signature, n});
    return !out->failed;
}

/* ---- public keys ---- */

static bool import_key(struct library_verifier *v, const struct public_key *k)
{
    struct buf der;
    uint8_t *at;
    bool is_key;

    if (k->kind == KEY_ED25519) {
        memcpy(v->edwards, k->bytes.p, sizeof(v->edwards));
        return true;
    }
    buf_init(&der, SPKI_MAX);
    public_key_put(&der, k);
    at = (uint8_t *)der.p;
    is_key = !der.failed && mbedtls_pk_parse_subpubkey(&at, at + der.n, &v->pk) == 0;
    buf_done(&der);
    if (!is_key || k->kind != KEY_RSA)
        return is_key;
    nettle_mpz_set_str_256_u(v->rsa.n, k->modulus.n, octets(k->modulus));
    nettle_mpz_set_str_256_u(v->rsa.e, k->exponent.n, octets(k->exponent));
    return rsa_public_key_prepare(&v->rsa);
}

bool library_point_expand(const struct public_key *k, uint8_t out[LIBRARY_POINT_BYTES])
{
    mbedtls_ecp_group group;
    mbedtls_ecp_point point;
    bool is_read;
    size_t n;

    mbedtls_ecp_group_init(&group);
    mbedtls_ecp_point_init(&point);
    is_read = mbedtls_ecp_group_load(&group, MBEDTLS_ECP_DP_SECP256R1) == 0 &&
              mbedtls_ecp_point_read_binary(&group, &point, octets(k->bytes), k->bytes.n) == 0 &&
              mbedtls_ecp_check_pubkey(&group, &point) == 0 &&
              mbedtls_ecp_point_write_binary(&group, &point, MBEDTLS_ECP_PF_UNCOMPRESSED, &n, out,
                                             LIBRARY_POINT_BYTES) == 0;
    mbedtls_ecp_point_free(&point);
    mbedtls_ecp_group_free(&group);
    return is_read;
}

struct library_verifier *library_verifier_new(const struct public_key *k)
{
    struct library_verifier *v = MEM_NEW(struct library_verifier);

    mbedtls_pk_init(&v->pk);
    rsa_public_key_init(&v->rsa);
    if (import_key(v, k))
        return v;
    library_verifier_free(v);
    return NULL;
}

void library_verifier_free(struct library_verifier *v)
{
    if (!v)
        return;
    mbedtls_pk_free(&v->pk);
    rsa_public_key_clear(&v->rsa);
    mem_free(v);
}

/* RFC 8017, 9.2: the DigestInfo of SHA-256, SHA-384 or SHA-512. */
static bool verify_pkcs1(const struct rsa_public_key *rsa, const uint8_t *hash, uint8_t n,
                         const mpz_t signature)
{
    uint8_t info[19 + HASH_BYTES_MAX] = "\x30?\x30\x0d\x06\x09\x60\x86\x48\x01\x65\x03\x04\x02?"
                                        "\x05\x00\x04";

    info[1] = (uint8_t)(17 + n);
    info[14] = (uint8_t)(n / 16 - 1);
    info[18] = n;
    memcpy(info + 19, hash, n);
    return rsa_pkcs1_verify(rsa, 19u + n, info, signature);
}

static bool verify_rsa(const struct rsa_public_key *rsa, const struct signature_scheme *s,
                       const uint8_t *hash, size_t hash_bytes, struct str signature)
{
    const size_t salt_bytes = (size_t)s->salt_bytes;
    mpz_t number;
    bool is_good;

    nettle_mpz_init_set_str_256_u(number, signature.n, octets(signature));
    if (!s->is_pss)
        is_good = verify_pkcs1(rsa, hash, (uint8_t)hash_bytes, number);
    else if (s->hash == HASH_SHA256)
        is_good = rsa_pss_sha256_verify_digest(rsa, salt_bytes, hash, number);
    else if (s->hash == HASH_SHA384)
        is_good = rsa_pss_sha384_verify_digest(rsa, salt_bytes, hash, number);
    else
        is_good = rsa_pss_sha512_verify_digest(rsa, salt_bytes, hash, number);
    mpz_clear(number);
    return is_good;
}

bool library_verify(struct library_verifier *v, const struct signature_scheme *s, struct str text,
                    struct str signature)
{
    static const mbedtls_md_type_t types[HASH_KINDS] = {
        [HASH_MD5] = MBEDTLS_MD_MD5,       [HASH_SHA1] = MBEDTLS_MD_SHA1,
        [HASH_SHA224] = MBEDTLS_MD_SHA224, [HASH_SHA256] = MBEDTLS_MD_SHA256,
        [HASH_SHA384] = MBEDTLS_MD_SHA384, [HASH_SHA512] = MBEDTLS_MD_SHA512};
    const mbedtls_pk_rsassa_pss_options pss = {types[s->hash], s->salt_bytes};
    uint8_t hash[HASH_BYTES_MAX];
    size_t n;

    if (s->kind == KEY_ED25519)
        return signature.n == ED25519_SIGNATURE_SIZE &&
               ed25519_sha512_verify(v->edwards, text.n, octets(text), octets(signature));
    n = hash_digest(s->hash, &text, 1, hash);
    if (s->kind == KEY_RSA && s->hash >= HASH_SHA256)
        return verify_rsa(&v->rsa, s, hash, n, signature);
    if (s->is_pss)
        return mbedtls_pk_verify_ext(MBEDTLS_PK_RSASSA_PSS, &pss, &v->pk, types[s->hash], hash, n,
                                     octets(signature), signature.n) == 0;
    return mbedtls_pk_verify(&v->pk, types[s->hash], hash, n, octets(signature), signature.n) == 0;
}
