#include "pki/key.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "mesh/base/buf.h"
#include "mesh/base/mem.h"
#include "mesh/base/random.h"
#include "mesh/format/pem.h"
#include "mesh/os/file.h"
#include "pki/cert.h"
#include "pki/der.h"
#include "pki/library.h"
#include "pki/library_parts.h"

#define KEY_TEXT_MAX 16384 /* RSA keys with their parameters */
#define SPKI_MAX     2048
#define NUMBER_BYTES 32 /* of P-256 */

/* SEQUENCE { SEQUENCE { id-ecPublicKey, prime256v1 }, BIT STRING { 04 ... } }: all of a P-256 SPKI
 * but its point. */
static const uint8_t p256_head[] = {0x30, 0x59, 0x30, 0x13, 0x06, 0x07, 0x2a, 0x86, 0x48,
                                    0xce, 0x3d, 0x02, 0x01, 0x06, 0x08, 0x2a, 0x86, 0x48,
                                    0xce, 0x3d, 0x03, 0x01, 0x07, 0x03, 0x42, 0x00, 0x04};

void key_wipe(void *p, size_t n)
{
    if (n) /* an empty buf has no memory */
        explicit_bzero(p, n);
}

/* NULL unless it is a key of RSA or ECDSA. */
static struct key *decode(struct str text, bool is_pem, struct str passphrase)
{
    const bool was_wiping = mem_set_wiping(true); /* the library makes copies */
    struct key *k = MEM_NEW(struct key);

    buf_init(&k->spki, SPKI_MAX);
    k->native = pki_library_start() ? library_key_parse(text, is_pem, passphrase) : NULL;
    if (!k->native || !library_key_spki(k->native, &k->spki) || !public_key_read(buf_str(&k->spki), &k->public) ||
        k->public.kind == KEY_ED25519)
        k = key_free(k);
    mem_set_wiping(was_wiping);
    return k;
}

/* An ECPrivateKey of P-256 (RFC 5915) around a random number. */
struct key *key_new(void)
{
    uint8_t der[51] = {0x30, 0x31, 0x02, 0x01, 0x01, 0x04, 0x20, [39] = 0xa0, 0x0a, 0x06,
                       0x08, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x03, 0x01,        0x07};
    struct key *k;

    do
        random_bytes(der + 7, 32);
    while (memcmp(der + 7, "\xff\xff\xff\xff", 4) == 0); /* it might not be below the order */
    k = decode((struct str){(const char *)der, sizeof(der)}, false, STR_NONE);
    if (!k) /* only when memory or the random source is gone */
        abort();
    key_wipe(der, sizeof(der));
    return k;
}

struct key *key_free(struct key *k)
{
    if (!k)
        return NULL;
    library_key_free(k->native);
    buf_done(&k->spki);
    mem_free(k);
    return NULL;
}

bool key_public_of(const struct public_key *k, struct key_pub *out)
{
    uint8_t point[LIBRARY_POINT_BYTES];

    if (k->kind != KEY_EC || k->bits != 256)
        return false;
    if (k->bytes.n == sizeof(point) && k->bytes.p[0] == 4)
        memcpy(point, k->bytes.p, sizeof(point));
    else if (k->bytes.n != 1 + NUMBER_BYTES || !library_point_expand(k, point))
        return false;
    memcpy(mempcpy(out->der, p256_head, sizeof(p256_head)), point + 1, sizeof(point) - 1);
    return true;
}

void key_public(const struct key *k, struct key_pub *out)
{
    bool is_p256 = key_public_of(&k->public, out);

    assert(is_p256);
    (void)is_p256; /* read only by assert */
}

void key_pin(const struct key_pub *pub, uint8_t out[HASH_BYTES])
{
    hash_sha256((struct str){(const char *)pub->der, sizeof(pub->der)}, out);
}

static struct key *parse_any(struct str pem, struct str passphrase, struct err *err)
{
    const bool is_pem = pem_has_block(pem);
    struct str text = pem; /* DER is read as it is */
    char *tidy = NULL;
    struct key *k;

    if (pem.n == 0 || pem.n > KEY_TEXT_MAX) {
        err_set(err, ERR_INVALID, "a key is 1 to %d bytes of PEM, this is %zu", KEY_TEXT_MAX,
                pem.n);
        return NULL;
    }
    if (is_pem) {
        tidy = pem_tidy(pem);
        text = str_from(tidy);
    }
    k = decode(text, is_pem, passphrase);
    key_wipe(tidy, is_pem ? text.n : 0);
    free(tidy);
    if (!k) {
        const char *advice = pem_advice(pem, PEM_KEY);

        if (advice)
            err_set(err, ERR_INVALID, "the private key cannot be read: %s", advice);
        else
            err_set(err, ERR_INVALID, "not a PEM private key without passphrase: it " CERT_UNREADABLE);
        return NULL;
    }
    if (k->public.kind == KEY_RSA && !public_key_is_strong(&k->public)) {
        err_set(err, ERR_INVALID, "the RSA key has %zu bits; use %u or more, or P-256", k->public.bits, RSA_BITS_STRONG);
        return key_free(k);
    }
    return k;
}

struct key *key_parse_any(struct str pem, struct err *err)
{
    return parse_any(pem, STR_NONE, err);
}

struct key *key_parse_locked(struct str pem, struct str passphrase, struct err *err)
{
    return parse_any(pem, passphrase, err);
}

struct key *key_parse(struct str pem, struct err *err)
{
    struct key *k = key_parse_any(pem, err);
    struct key_pub pub;

    if (k && !key_public_of(&k->public, &pub)) {
        err_set(err, ERR_INVALID,
                "the key is not P-256; make one with: openssl ecparam -genkey "
                "-name prime256v1 -noout");
        k = key_free(k);
    }
    return k;
}

/* Reads into the caller's array, not through a growing buffer, so that no copy of a key is left in
 * freed memory. */
int key_read(const char *path, char *out, size_t max, size_t *n, struct err *err)
{
    int fd = open(path, O_RDONLY | O_CLOEXEC | O_NOCTTY | O_NONBLOCK);
    struct stat st;
    size_t have = 0;
    int rc = -1;

    if (fd < 0)
        return err_errno(err, errno == ENOENT ? ERR_MISSING : ERR_IO, "cannot open the key %s",
                         path);
    if (fstat(fd, &st) != 0) {
        err_errno(err, ERR_IO, "cannot look at the key %s", path);
        goto out;
    }
    if (!S_ISREG(st.st_mode) || (st.st_mode & 077) != 0) {
        err_set(err, ERR_DENIED, "the key %s may be read by others; run: chmod 600 %s", path, path);
        goto out;
    }
    for (;;) {
        ssize_t got = read(fd, out + have, max - have);

        if (got < 0 && errno == EINTR)
            continue;
        if (got < 0) {
            err_errno(err, ERR_IO, "cannot read the key %s", path);
            goto out;
        }
        if (got == 0)
            break;
        have += (size_t)got;
        if (have == max) {
            err_set(err, ERR_LIMIT, "the key %s is larger than %zu bytes", path, max - 1);
            goto out;
        }
    }
    *n = have;
    rc = 0;
out:
    close(fd);
    return rc;
}

struct key *key_load(const char *path, struct err *err)
{
    char text[KEY_PEM_MAX];
    size_t n = 0;
    struct key *k = NULL;

    if (key_read(path, text, sizeof(text), &n, err) == 0) {
        k = key_parse((struct str){text, n}, err);
        if (!k)
            err_wrap(err, "%s", path);
    }
    key_wipe(text, sizeof(text));
    return k;
}

bool key_write_pem(const struct key *k, struct secret *pem)
{
    struct secret der;
    bool is_written;

    secret_init(&der, KEY_TEXT_MAX);
    is_written = library_key_write(k->native, &der);
    if (is_written)
        pem_write(&pem->buf, k->public.kind == KEY_RSA ? "RSA PRIVATE KEY" : "EC PRIVATE KEY",
                  secret_str(&der));
    secret_done(&der);
    return is_written && !pem->buf.failed;
}

size_t key_pem(const struct key *k, char out[KEY_PEM_MAX])
{
    struct secret pem;
    bool is_written;

    secret_init(&pem, KEY_PEM_MAX - 1);
    is_written = key_write_pem(k, &pem);
    assert(is_written); /* a P-256 key is 240 bytes of PEM */
    (void)is_written;   /* read only by assert */
    str_fit(out, KEY_PEM_MAX, secret_str(&pem));
    secret_done(&pem);
    return strlen(out);
}

int key_save(const struct key *k, const char *path, struct err *err)
{
    char text[KEY_PEM_MAX];
    size_t n = key_pem(k, text);
    int rc = file_write(path, (struct str){text, n}, 0600, err);

    key_wipe(text, sizeof(text));
    return rc;
}

int key_sign_any(const struct key *k, struct str text, struct buf *out, struct err *err)
{
    uint8_t hash[HASH_BYTES];

    hash_sha256(text, hash);
    return library_key_sign(k->native, hash, out) ? 0 : err_set(err, ERR_INVALID, "the key cannot sign");
}

static bool take_number(struct str *rest, uint8_t out[NUMBER_BYTES])
{
    struct str n;

    if (!der_take(rest, DER_INTEGER, &n))
        return false;
    n = der_magnitude(n);
    if (n.n > NUMBER_BYTES)
        return false;
    memset(out, 0, NUMBER_BYTES);
    memcpy(out + NUMBER_BYTES - n.n, n.p, n.n);
    return true;
}

int key_sign(const struct key *k, struct str text, uint8_t out[KEY_SIGNATURE_BYTES], struct err *err)
{
    struct str rest, numbers;
    struct buf der;
    int rc;

    buf_init(&der, KEY_SIGNED_MAX);
    rc = key_sign_any(k, text, &der, err);
    rest = buf_str(&der);
    if (rc == 0 && (!der_take(&rest, DER_SEQUENCE, &numbers) || !take_number(&numbers, out) ||
                    !take_number(&numbers, out + NUMBER_BYTES)))
        rc = err_set(err, ERR_INVALID, "cannot sign: the key is not P-256");
    buf_done(&der);
    return rc;
}
