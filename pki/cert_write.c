#include "pki/cert_write.h"

#include <stdlib.h>
#include <string.h>
#include <time.h>

#include <mbedtls/oid.h>
#include <mbedtls/platform.h>
#include <mbedtls/x509_crt.h>

#include "mesh/base/buf.h"
#include "mesh/base/hash.h"
#include "mesh/base/random.h"
#include "pki/cert.h"
#include "pki/key.h"
#include "pki/mbed.h"

#define SERIAL_BYTES 16
#define KEY_ID_MAX   64u
#define CHALLENGE_MS 86400000 /* valid for so long, before and after */

static void time_text(char out[16], int64_t ms)
{
    time_t t = (time_t)(ms / 1000);
    struct tm tm;

    if (!gmtime_r(&t, &tm) || strftime(out, 16, "%Y%m%d%H%M%S", &tm) == 0)
        abort(); /* only for years past 9999; callers clamp */
}

static int set_usage(mbedtls_x509write_cert *w, const struct cert_draft *d)
{
    mbedtls_asn1_sequence client = {.buf = {.tag = MBEDTLS_ASN1_OID}};
    mbedtls_asn1_sequence server = {.buf = {.tag = MBEDTLS_ASN1_OID}};
    char client_oid[] = MBEDTLS_OID_CLIENT_AUTH; /* mbedTLS wants them writable */
    char server_oid[] = MBEDTLS_OID_SERVER_AUTH;
    int rc;

    if (d->is_ca)
        return mbedtls_x509write_crt_set_key_usage(w, MBEDTLS_X509_KU_KEY_CERT_SIGN |
                                                          MBEDTLS_X509_KU_CRL_SIGN);
    server.buf.p = (unsigned char *)server_oid;
    server.buf.len = sizeof(server_oid) - 1;
    server.next = &client;
    client.buf.p = (unsigned char *)client_oid;
    client.buf.len = sizeof(client_oid) - 1;
    rc = mbedtls_x509write_crt_set_key_usage(w, MBEDTLS_X509_KU_DIGITAL_SIGNATURE);
    if (rc == 0)
        rc = mbedtls_x509write_crt_set_ext_key_usage(w, &server);
    if (rc == 0)
        rc = mbedtls_x509write_crt_set_subject_alternative_name(w, d->names);
    return rc;
}

static unsigned char *copy_bytes(const unsigned char *p, size_t n)
{
    unsigned char *copy = mbedtls_calloc(1, n ? n : 1); /* mbedTLS frees it */

    if (!copy)
        abort();
    if (n)
        memcpy(copy, p, n);
    return copy;
}

/* Copies the name exactly: printing and parsing it could change a name from another authority.
 * mbedTLS writes the list from its end. */
static void copy_name(mbedtls_asn1_named_data **to, const mbedtls_x509_name *name)
{
    for (; name; name = name->next) {
        mbedtls_asn1_named_data *one = mbedtls_calloc(1, sizeof(*one));

        if (!one)
            abort();
        one->oid = name->oid;
        one->oid.p = copy_bytes(name->oid.p, name->oid.len);
        one->val = name->val;
        one->val.p = copy_bytes(name->val.p, name->val.len);
        one->next = *to;
        *to = one;
    }
}

static int set_names(mbedtls_x509write_cert *w, const struct cert_draft *d)
{
    const mbedtls_x509_crt *own = d->subject_of ? cert_mbedtls(d->subject_of) : NULL;
    int rc = 0;

    if (own)
        copy_name(&w->MBEDTLS_PRIVATE(subject), &own->subject);
    else
        rc = mbedtls_x509write_crt_set_subject_name(w, d->subject);
    if (rc == 0 && d->issuer)
        copy_name(&w->MBEDTLS_PRIVATE(issuer), &cert_mbedtls(d->issuer)->subject);
    else if (rc == 0)
        rc = mbedtls_x509write_crt_set_issuer_name(w, d->subject);
    return rc;
}

/* Copies the issuer's key identifier, which another authority may compute differently from mbedTLS.
 */
static int set_issuer_key_id(mbedtls_x509write_cert *w, const struct cert_draft *d)
{
    const mbedtls_x509_buf *id = d->issuer ? &cert_mbedtls(d->issuer)->subject_key_id : NULL;
    unsigned char der[4 + KEY_ID_MAX];

    if (!id)
        return mbedtls_x509write_crt_set_authority_key_identifier(w);
    if (id->len == 0 || id->len > KEY_ID_MAX)
        return 0; /* the issuer has no key identifier */
    der[0] = MBEDTLS_ASN1_SEQUENCE | MBEDTLS_ASN1_CONSTRUCTED;
    der[1] = (unsigned char)(id->len + 2);
    der[2] = MBEDTLS_ASN1_CONTEXT_SPECIFIC;
    der[3] = (unsigned char)id->len;
    memcpy(der + 4, id->p, id->len);
    return mbedtls_x509write_crt_set_extension(
        w, MBEDTLS_OID_AUTHORITY_KEY_IDENTIFIER,
        MBEDTLS_OID_SIZE(MBEDTLS_OID_AUTHORITY_KEY_IDENTIFIER), 0, der, id->len + 4);
}

static int set_challenge(mbedtls_x509write_cert *w, struct str key_authorization)
{
    unsigned char der[2 + HASH_BYTES] = {MBEDTLS_ASN1_OCTET_STRING, HASH_BYTES};

    hash_sha256(key_authorization, der + 2);
    return mbedtls_x509write_crt_set_extension(w, CERT_OID_ACME, sizeof(CERT_OID_ACME) - 1, true,
                                               der, sizeof(der));
}

static int set_fields(mbedtls_x509write_cert *w, mbedtls_pk_context *subject,
                      const struct cert_draft *d)
{
    unsigned char serial[SERIAL_BYTES];
    char from[16], to[16];
    int rc;

    random_bytes(serial, sizeof(serial));
    serial[0] = (unsigned char)((serial[0] & 0x7f) | 0x40); /* positive, always 16 bytes */
    time_text(from, d->not_before_ms);
    time_text(to, d->not_after_ms);
    mbedtls_x509write_crt_set_version(w, MBEDTLS_X509_CRT_VERSION_3);
    mbedtls_x509write_crt_set_md_alg(w, MBEDTLS_MD_SHA256);
    mbedtls_x509write_crt_set_subject_key(w, subject);
    mbedtls_x509write_crt_set_issuer_key(w, key_mbedtls(d->issuer_key));
    rc = mbedtls_x509write_crt_set_serial_raw(w, serial, sizeof(serial));
    if (rc == 0)
        rc = set_names(w, d);
    if (rc == 0)
        rc = mbedtls_x509write_crt_set_validity(w, from, to);
    if (rc == 0)
        rc = mbedtls_x509write_crt_set_basic_constraints(w, d->is_ca, d->is_ca ? d->path_max : -1);
    if (rc == 0)
        rc = mbedtls_x509write_crt_set_subject_key_identifier(w);
    if (rc == 0)
        rc = set_issuer_key_id(w, d);
    if (rc == 0 && d->key_authorization.n)
        rc = set_challenge(w, d->key_authorization);
    return rc == 0 ? set_usage(w, d) : rc;
}

int cert_write(const struct cert_draft *d, struct buf *pem, struct err *err)
{
    const mbedtls_x509_crt *own = d->subject_of ? cert_mbedtls(d->subject_of) : NULL;
    struct str key =
        own ? (struct str){(const char *)own->pk_raw.p, own->pk_raw.len} : d->subject_key;
    mbedtls_x509write_cert w;
    mbedtls_pk_context subject;
    unsigned char text[16384];
    int rc;

    mbedtls_x509write_crt_init(&w);
    mbedtls_pk_init(&subject);
    rc = mbedtls_pk_parse_public_key(&subject, (const unsigned char *)key.p, key.n);
    if (rc == 0)
        rc = set_fields(&w, &subject, d);
    if (rc == 0)
        rc = mbedtls_x509write_crt_pem(&w, text, sizeof(text) MBED_AND_RANDOM);
    mbedtls_pk_free(&subject);
    mbedtls_x509write_crt_free(&w);
    if (rc != 0)
        return mbed_err(err, ERR_INVALID, rc, "cannot sign a certificate");
    buf_adds(pem, (const char *)text);
    return 0;
}

int cert_write_challenge(const struct key *key, struct str host, struct str key_authorization,
                         int64_t now_ms, struct buf *pem, struct err *err)
{
    mbedtls_x509_san_list name = {
        .node = {
            .type = MBEDTLS_X509_SAN_DNS_NAME,
            .san.unstructured_name = {.p = (unsigned char *)(uintptr_t)host.p, .len = host.n}}};
    struct key_pub pub;
    struct cert_draft d = {.subject_key = {(const char *)pub.der, KEY_PUB_BYTES},
                           .subject = "CN=ACME challenge",
                           .issuer_key = key,
                           .not_before_ms = now_ms - CHALLENGE_MS,
                           .not_after_ms = now_ms + CHALLENGE_MS,
                           .names = &name,
                           .key_authorization = key_authorization};

    key_public(key, &pub);
    return cert_write(&d, pem, err);
}
