#include "pki/key_lock.h"

#include <string.h>

#include <mbedtls/aes.h>
#include <mbedtls/asn1write.h>
#include <mbedtls/oid.h>
#include <mbedtls/pem.h>
#include <mbedtls/pk.h>
#include <nettle/pbkdf2.h>

#include "mesh/base/buf.h"
#include "mesh/base/mem.h"
#include "mesh/base/random.h"
#include "mesh/base/secret.h"
#include "pki/key.h"
#include "pki/mbed.h"

#define DER_MAX     12288u
#define SALT_BYTES  16u
#define IV_BYTES    16u /* a block of AES */
#define KEY_BYTES   32u
#define SEQUENCE    (MBEDTLS_ASN1_CONSTRUCTED | MBEDTLS_ASN1_SEQUENCE)
#define LOCKED_HEAD "-----BEGIN ENCRYPTED PRIVATE KEY-----"

/* RFC 8018, appendix C. */
#define OID_PBKDF2      "\x2a\x86\x48\x86\xf7\x0d\x01\x05\x0c"
#define OID_PBES2       "\x2a\x86\x48\x86\xf7\x0d\x01\x05\x0d"
#define OID_HMAC_SHA512 "\x2a\x86\x48\x86\xf7\x0d\x02\x0b"
#define OID_AES_256_CBC "\x60\x86\x48\x01\x65\x03\x04\x01\x2a"

/* DER is written from its end, as mbedTLS does: a cursor and its first failure. */
struct der {
    unsigned char *start, *p;
    int rc;
};

static void check_result(struct der *d, int rc)
{
    if (d->rc == 0 && rc < 0)
        d->rc = rc;
}

/* Writes the tag and length of what was written since `end`. */
static void close_element(struct der *d, const unsigned char *end, unsigned char tag)
{
    if (d->rc == 0)
        check_result(d, mbedtls_asn1_write_len(&d->p, d->start, (size_t)(end - d->p)));
    if (d->rc == 0)
        check_result(d, mbedtls_asn1_write_tag(&d->p, d->start, tag));
}

static void put_oid(struct der *d, const char *oid, size_t n)
{
    if (d->rc == 0)
        check_result(d, mbedtls_asn1_write_oid(&d->p, d->start, oid, n));
}

static void put_octets(struct der *d, const unsigned char *bytes, size_t n)
{
    if (d->rc == 0)
        check_result(d, mbedtls_asn1_write_octet_string(&d->p, d->start, bytes, n));
}

#define PUT_OID(d, oid) put_oid((d), (oid), MBEDTLS_OID_SIZE(oid))

/* PBES2-params (RFC 8018, A.4): how the key is derived, and the cipher. */
static void put_params(struct der *d, const unsigned char *salt, const unsigned char *iv)
{
    const unsigned char *end = d->p;

    put_octets(d, iv, IV_BYTES);
    PUT_OID(d, OID_AES_256_CBC);
    close_element(d, end, SEQUENCE);
    end = d->p;
    if (d->rc == 0)
        check_result(d, mbedtls_asn1_write_null(&d->p, d->start));
    PUT_OID(d, OID_HMAC_SHA512);
    close_element(d, end, SEQUENCE);
    if (d->rc == 0)
        check_result(d, mbedtls_asn1_write_int(&d->p, d->start, (int)KEY_LOCK_ITERATIONS));
    put_octets(d, salt, SALT_BYTES);
    close_element(d, end, SEQUENCE);
    PUT_OID(d, OID_PBKDF2);
    close_element(d, end, SEQUENCE);
}

/* PrivateKeyInfo: the algorithm, copied from the public key, and the private key. */
static void put_private(struct der *d, const struct key *k)
{
    unsigned char public[2048], *at = public, *algorithm;
    const unsigned char *end = d->p;
    size_t n = 0;
    /* at the end of the space */
    int rc = mbedtls_pk_write_key_der(key_mbedtls(k), d->start, (size_t)(d->p - d->start));

    check_result(d, rc);
    if (d->rc == 0)
        d->p -= rc;
    close_element(d, end, MBEDTLS_ASN1_OCTET_STRING);
    rc = mbedtls_pk_write_pubkey_der(key_mbedtls(k), public, sizeof(public));
    check_result(d, rc);
    if (d->rc)
        return;
    at = public + sizeof(public) - rc;
    check_result(d, mbedtls_asn1_get_tag(&at, public + sizeof(public), &n, SEQUENCE));
    algorithm = at;
    if (d->rc == 0)
        check_result(d, mbedtls_asn1_get_tag(&at, public + sizeof(public), &n, SEQUENCE));
    if (d->rc == 0)
        check_result(d, mbedtls_asn1_write_raw_buffer(&d->p, d->start, algorithm,
                                                      (size_t)(at - algorithm) + n));
    if (d->rc == 0)
        check_result(d, mbedtls_asn1_write_int(&d->p, d->start, 0));
    close_element(d, end, SEQUENCE);
}

/* PBES2 with the parameters above (RFC 8018, 6.2.1). `out` has room for a block more than *n, which
 * becomes the length of the ciphertext. */
static int seal(struct str passphrase, const unsigned char *salt, const unsigned char *iv,
                const unsigned char *plain, size_t *n, unsigned char *out)
{
    size_t padding = IV_BYTES - *n % IV_BYTES;
    uint8_t key[KEY_BYTES], chain[IV_BYTES];
    mbedtls_aes_context aes;
    int rc;

    pbkdf2_hmac_sha512(passphrase.n, (const uint8_t *)passphrase.p, KEY_LOCK_ITERATIONS, SALT_BYTES,
                       salt, sizeof(key), key);
    memcpy(chain, iv, sizeof(chain));
    memset((unsigned char *)mempcpy(out, plain, *n), (int)padding, padding);
    *n += padding;
    mbedtls_aes_init(&aes);
    rc = mbedtls_aes_setkey_enc(&aes, key, KEY_BYTES * 8);
    if (rc == 0)
        rc = mbedtls_aes_crypt_cbc(&aes, MBEDTLS_AES_ENCRYPT, *n, chain, out, out);
    mbedtls_aes_free(&aes);
    key_wipe(key, sizeof(key));
    return rc;
}

/* EncryptedPrivateKeyInfo, at the end of `out`. */
static int encrypt(const struct key *k, struct str passphrase, struct der *out)
{
    unsigned char plain[DER_MAX], cipher[DER_MAX + IV_BYTES], params[256], salt[SALT_BYTES],
        iv[IV_BYTES];
    struct der p = {.start = plain, .p = plain + sizeof(plain)},
               s = {.start = params, .p = params + sizeof(params)};
    const unsigned char *end = out->p, *params_end;
    size_t n;

    random_bytes(salt, sizeof(salt));
    random_bytes(iv, sizeof(iv));
    put_params(&s, salt, iv);
    put_private(&p, k);
    check_result(out, s.rc);
    check_result(out, p.rc);
    n = (size_t)(plain + sizeof(plain) - p.p);
    if (out->rc == 0)
        check_result(out, seal(passphrase, salt, iv, p.p, &n, cipher));
    put_octets(out, cipher, n);
    params_end = out->p;
    if (out->rc == 0)
        check_result(out, mbedtls_asn1_write_raw_buffer(&out->p, out->start, s.p,
                                                        (size_t)(params + sizeof(params) - s.p)));
    close_element(out, params_end, SEQUENCE);
    PUT_OID(out, OID_PBES2);
    close_element(out, params_end, SEQUENCE);
    close_element(out, end, SEQUENCE);
    key_wipe(plain, sizeof(plain));
    return out->rc;
}

int key_pkcs8(const struct key *k, struct secret *der, struct err *err)
{
    unsigned char plain[DER_MAX];
    struct der d = {.start = plain, .p = plain + sizeof(plain)};

    put_private(&d, k);
    if (d.rc == 0)
        buf_add(&der->buf, (struct str){(const char *)d.p, (size_t)(plain + sizeof(plain) - d.p)});
    key_wipe(plain, sizeof(plain));
    return d.rc == 0 ? 0 : mbed_err(err, ERR_INVALID, d.rc, "cannot write the private key");
}

int key_lock(const struct key *k, struct str passphrase, struct secret *pem, struct err *err)
{
    unsigned char der[DER_MAX + 512];
    struct der d = {.start = der, .p = der + sizeof(der)};
    unsigned char *text = mem_zalloc(KEY_LOCK_PEM_MAX);
    size_t n;
    int rc;

    if (passphrase.n == 0) {
        rc = mbedtls_pk_write_key_pem(key_mbedtls(k), text, KEY_LOCK_PEM_MAX);
    } else {
        rc = encrypt(k, passphrase, &d);
        if (rc == 0)
            rc = mbedtls_pem_write_buffer(LOCKED_HEAD "\n", "-----END ENCRYPTED PRIVATE KEY-----\n",
                                          d.p, (size_t)(der + sizeof(der) - d.p), text,
                                          KEY_LOCK_PEM_MAX, &n);
    }
    if (rc == 0)
        buf_adds(&pem->buf, (const char *)text);
    key_wipe(text, KEY_LOCK_PEM_MAX);
    mem_free(text);
    return rc == 0 ? 0 : mbed_err(err, ERR_INVALID, rc, "cannot write the private key");
}

bool key_is_locked(struct str pem)
{
    size_t at;

    return str_find(pem, STR(LOCKED_HEAD), &at) ||
           str_find(pem, STR("Proc-Type: 4,ENCRYPTED"), &at);
}

/* An editor may put a byte-order mark before the passphrase in its file, where nobody sees it. So
 * the key may have been encrypted with the mark and the passphrase given without, or vice versa. */
static struct key *parse_with_mark_toggled(struct str pem, struct str passphrase, struct err *err)
{
    const struct str mark = STR("\xef\xbb\xbf");
    size_t n = mark.n + passphrase.n;
    struct key *k;
    char *marked;

    if (str_starts(passphrase, mark))
        return key_parse_locked(pem, str_sub(passphrase, mark.n, passphrase.n), err);
    marked = mem_alloc(n);
    memcpy(marked, mark.p, mark.n);
    memcpy(marked + mark.n, passphrase.p, passphrase.n);
    k = key_parse_locked(pem, (struct str){marked, n}, err);
    key_wipe(marked, n);
    mem_free(marked);
    return k;
}

struct key *key_unlock(struct str pem, struct str passphrase, struct err *err)
{
    struct key *k;

    if (!key_is_locked(pem))
        return key_parse_any(pem, err);
    if (passphrase.n == 0) {
        (void)err_set(err, ERR_DENIED, "the key is encrypted, and there is no passphrase for it");
        return NULL;
    }
    k = key_parse_locked(pem, passphrase, err);
    if (!k)
        k = parse_with_mark_toggled(pem, passphrase, err);
    if (!k)
        (void)err_set(
            err, ERR_DENIED,
            "the key cannot be decrypted: the passphrase is wrong, or the key is damaged");
    return k;
}
