#include "pki/key_lock.h"

#include <string.h>

#include "mesh/base/buf.h"
#include "mesh/base/mem.h"
#include "mesh/base/random.h"
#include "mesh/base/secret.h"
#include "mesh/format/pem.h"
#include "pki/der.h"
#include "pki/key.h"
#include "pki/library_parts.h"

#define DER_MAX     12288u
#define LOCKED_HEAD "-----BEGIN ENCRYPTED PRIVATE KEY-----"

/* RFC 8018, appendix C. */
#define OID_PBKDF2      "\x2a\x86\x48\x86\xf7\x0d\x01\x05\x0c"
#define OID_PBES2       "\x2a\x86\x48\x86\xf7\x0d\x01\x05\x0d"
#define OID_HMAC_SHA512 "\x2a\x86\x48\x86\xf7\x0d\x02\x0b"
#define OID_AES_256_CBC "\x60\x86\x48\x01\x65\x03\x04\x01\x2a"

/* PrivateKeyInfo: the algorithm, copied from the public key, and the private key. */
static bool put_private(struct secret *der, const struct key *k)
{
    struct str rest = buf_str(&k->spki), fields, algorithm;
    const size_t start = der->buf.n;
    size_t octets;

    if (!der_take(&rest, DER_SEQUENCE, &fields) ||
        !der_take_whole(&fields, DER_SEQUENCE, &algorithm))
        return false;
    der_put_uint(&der->buf, 0);
    buf_add(&der->buf, algorithm);
    octets = der->buf.n;
    if (!library_key_write(k->native, der))
        return false;
    der_wrap(&der->buf, octets, DER_OCTETS);
    der_wrap(&der->buf, start, DER_SEQUENCE);
    return !der->buf.failed;
}

/* The AlgorithmIdentifier of PBES2 (RFC 8018, A.4): how the key is derived, and the cipher. */
static void put_scheme(struct buf *out, const struct library_lock *l)
{
    size_t start = out->n, both, derivation, hash, cipher;

    der_put(out, DER_OID, STR(OID_PBES2));
    both = out->n;
    der_put(out, DER_OID, STR(OID_PBKDF2));
    derivation = out->n;
    der_put(out, DER_OCTETS, (struct str){(const char *)l->salt, sizeof(l->salt)});
    der_put_uint(out, l->iterations);
    hash = out->n;
    der_put(out, DER_OID, STR(OID_HMAC_SHA512));
    der_put(out, DER_NULL, STR_NONE);
    der_wrap(out, hash, DER_SEQUENCE);
    der_wrap(out, derivation, DER_SEQUENCE);
    der_wrap(out, both, DER_SEQUENCE);
    cipher = out->n;
    der_put(out, DER_OID, STR(OID_AES_256_CBC));
    der_put(out, DER_OCTETS, (struct str){(const char *)l->iv, sizeof(l->iv)});
    der_wrap(out, cipher, DER_SEQUENCE);
    der_wrap(out, both, DER_SEQUENCE);
    der_wrap(out, start, DER_SEQUENCE);
}

/* RFC 8018, 6.1.1. */
static void pad(struct buf *b)
{
    const size_t padding = LIBRARY_BLOCK_BYTES - b->n % LIBRARY_BLOCK_BYTES;

    for (size_t i = 0; i < padding; i++)
        buf_addc(b, (char)padding);
}

/* EncryptedPrivateKeyInfo. */
static bool put_locked(struct buf *pem, const struct key *k, struct str passphrase)
{
    struct library_lock lock = {.passphrase = passphrase, .iterations = KEY_LOCK_ITERATIONS};
    struct secret text;
    struct buf der;
    bool is_made;

    random_bytes(lock.salt, sizeof(lock.salt));
    random_bytes(lock.iv, sizeof(lock.iv));
    secret_init(&text, DER_MAX);
    buf_init(&der, KEY_LOCK_PEM_MAX);
    is_made = put_private(&text, k);
    pad(&text.buf);
    is_made =
        is_made && !text.buf.failed && library_encrypt(&lock, (uint8_t *)text.buf.p, text.buf.n);
    if (is_made) {
        put_scheme(&der, &lock);
        der_put(&der, DER_OCTETS, secret_str(&text));
        der_wrap(&der, 0, DER_SEQUENCE);
        pem_write(pem, "ENCRYPTED PRIVATE KEY", buf_str(&der));
    }
    secret_done(&text);
    buf_done(&der);
    return is_made && !pem->failed;
}

int key_pkcs8(const struct key *k, struct secret *der, struct err *err)
{
    return put_private(der, k) ? 0 : err_set(err, ERR_INVALID, "cannot write the private key");
}

int key_lock(const struct key *k, struct str passphrase, struct secret *pem, struct err *err)
{
    if (passphrase.n == 0 ? key_write_pem(k, pem) : put_locked(&pem->buf, k, passphrase))
        return 0;
    return err_set(err, ERR_INVALID, "cannot write the private key");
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
