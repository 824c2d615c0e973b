/* mbedTLS cannot write revocation lists. This file writes the DER backwards, as mbedTLS's own
 * writers do. */
#include "pki/crl_write.h"

#include <string.h>
#include <time.h>

#include <mbedtls/asn1write.h>
#include <mbedtls/oid.h>
#include <mbedtls/pem.h>
#include <mbedtls/x509_crt.h>

#include "mesh/base/hash.h"
#include "mesh/base/mem.h"
#include "mesh/base/text.h"
#include "pki/cert.h"
#include "pki/key.h"
#include "pki/mbed.h"

#define SERIAL_MAX   20u
#define ENTRY_BYTES  (SERIAL_MAX + 24u)
#define SIGNED_BYTES 8192u /* all but the entries */
#define SEQUENCE     (MBEDTLS_ASN1_CONSTRUCTED | MBEDTLS_ASN1_SEQUENCE)

/* mbedTLS returns a length or an error; the first error is kept. */
struct der {
    unsigned char *start, *p;
    int failed;
};

static size_t check_length(struct der *d, int n)
{
    if (n < 0 && !d->failed)
        d->failed = n;
    return n < 0 ? 0 : (size_t)n;
}

/* Tag and length in front of what was written last. */
static size_t wrap(struct der *d, size_t n, unsigned char tag)
{
    n += check_length(d, mbedtls_asn1_write_len(&d->p, d->start, n));
    return n + check_length(d, mbedtls_asn1_write_tag(&d->p, d->start, tag));
}

static size_t put_time(struct der *d, int64_t ms)
{
    time_t t = (time_t)(ms / 1000);
    char text[24];
    struct tm tm;
    bool is_near; /* UTCTime until 2049 */
    size_t n;

    if (!gmtime_r(&t, &tm))
        return check_length(d, MBEDTLS_ERR_ASN1_INVALID_DATA);
    is_near = tm.tm_year < 150;
    n = strftime(text, sizeof(text), "%Y%m%d%H%M%SZ", &tm);
    if (is_near) /* two digits of the year */
        n = check_length(d, mbedtls_asn1_write_raw_buffer(&d->p, d->start,
                                                          (const unsigned char *)text + 2, n - 2));
    else
        n = check_length(
            d, mbedtls_asn1_write_raw_buffer(&d->p, d->start, (const unsigned char *)text, n));
    return wrap(d, n, is_near ? MBEDTLS_ASN1_UTC_TIME : MBEDTLS_ASN1_GENERALIZED_TIME);
}

/* A positive number, big endian. */
static size_t put_number(struct der *d, const unsigned char *bytes, size_t count)
{
    size_t n;

    while (count > 1 && bytes[0] == 0) {
        bytes++;
        count--;
    }
    n = check_length(d, mbedtls_asn1_write_raw_buffer(&d->p, d->start, bytes, count));
    if (bytes[0] & 0x80)
        n += check_length(
            d, mbedtls_asn1_write_raw_buffer(&d->p, d->start, (const unsigned char *)"", 1));
    return wrap(d, n, MBEDTLS_ASN1_INTEGER);
}

static size_t put_entry(struct der *d, const struct crl_entry *e)
{
    unsigned char serial[SERIAL_MAX];
    size_t bytes = e->serial.n / 2, n;

    if (bytes == 0 || bytes > SERIAL_MAX || !hex_decode(e->serial, serial, bytes))
        return check_length(d, MBEDTLS_ERR_ASN1_INVALID_DATA);
    n = put_time(d, e->at_ms);
    n += put_number(d, serial, bytes);
    return wrap(d, n, SEQUENCE);
}

static size_t put_number_extension(struct der *d, uint64_t number)
{
    static const char oid[] = MBEDTLS_OID_ID_CE "\x14"; /* cRLNumber */
    unsigned char bytes[8];
    size_t n;

    for (size_t i = 0; i < sizeof(bytes); i++)
        bytes[i] = (unsigned char)(number >> (56 - 8 * i));
    n = put_number(d, bytes, sizeof(bytes));
    n = wrap(d, n, MBEDTLS_ASN1_OCTET_STRING);
    n += check_length(d, mbedtls_asn1_write_oid(&d->p, d->start, oid, sizeof(oid) - 1));
    n = wrap(d, wrap(d, n, SEQUENCE), SEQUENCE);
    return wrap(d, n, MBEDTLS_ASN1_CONTEXT_SPECIFIC | MBEDTLS_ASN1_CONSTRUCTED | 0);
}

static size_t put_algorithm(struct der *d)
{
    size_t n = check_length(d, mbedtls_asn1_write_oid(&d->p, d->start, MBEDTLS_OID_ECDSA_SHA256,
                                                      MBEDTLS_OID_SIZE(MBEDTLS_OID_ECDSA_SHA256)));

    return wrap(d, n, SEQUENCE);
}

static size_t put_list(struct der *d, const struct crl_draft *c)
{
    const mbedtls_x509_buf *name = &cert_mbedtls(c->issuer)->subject_raw;
    size_t n = put_number_extension(d, c->number), entries = 0;

    for (size_t i = c->count; i > 0; i--)
        entries += put_entry(d, &c->entries[i - 1]);
    if (c->count) /* an empty list is left out: RFC 5280, 5.1.2.6 */
        n += wrap(d, entries, SEQUENCE);
    n += put_time(d, c->next_ms);
    n += put_time(d, c->now_ms);
    n += check_length(d, mbedtls_asn1_write_raw_buffer(&d->p, d->start, name->p, name->len));
    n += put_algorithm(d);
    n += put_number(d, (const unsigned char *)"\x01", 1); /* v2 */
    return wrap(d, n, SEQUENCE);
}

/* Moves the list to the front of the buffer, because the signature follows it. */
static size_t sign(struct der *d, const struct crl_draft *c, size_t n)
{
    unsigned char signature[MBEDTLS_PK_SIGNATURE_MAX_SIZE], hash[HASH_BYTES];
    unsigned char *list = d->start, *end = d->p + n;
    size_t size = 0, all;

    memmove(list, d->p, n);
    hash_sha256((struct str){(const char *)list, n}, hash);
    check_length(d,
                 mbedtls_pk_sign(key_mbedtls(c->issuer_key), MBEDTLS_MD_SHA256, hash, sizeof(hash),
                                 signature, sizeof(signature), &size MBED_AND_RANDOM));
    if (d->failed)
        return 0;
    d->start = list + n;
    d->p = end;
    all = check_length(d, mbedtls_asn1_write_bitstring(&d->p, d->start, signature, size * 8));
    all += put_algorithm(d);
    all += check_length(d, mbedtls_asn1_write_raw_buffer(&d->p, d->start, list, n));
    return wrap(d, all, SEQUENCE);
}

int crl_write(const struct crl_draft *c, struct buf *pem, struct err *err)
{
    size_t room = 2 * (SIGNED_BYTES + c->count * ENTRY_BYTES), n, text_bytes = 2 * room,
           written = 0;
    unsigned char *bytes, *text;
    struct der d;

    if (c->count > CRL_ENTRIES_MAX)
        return err_set(err, ERR_LIMIT, "more than %u revoked certificates in one list",
                       CRL_ENTRIES_MAX);
    bytes = mem_alloc(room);
    text = mem_alloc(text_bytes);
    d = (struct der){bytes, bytes + room, 0};
    n = put_list(&d, c);
    if (!d.failed)
        n = sign(&d, c, n);
    if (!d.failed)
        check_length(&d, mbedtls_pem_write_buffer("-----BEGIN X509 CRL-----\n",
                                                  "-----END X509 CRL-----\n", d.p, n, text,
                                                  text_bytes, &written));
    if (!d.failed)
        buf_adds(pem, (const char *)text);
    mem_free(bytes);
    mem_free(text);
    return d.failed
               ? mbed_err(err, ERR_INVALID, d.failed, "cannot make a list of revoked certificates")
               : 0;
}
