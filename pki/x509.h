/* The fields of a certificate (RFC 5280, 4.1), as slices of its DER. No library reads them, so
 * every build sees the same names, times and usages.
 *
 * Ownership: a value that points into the DER.
 * Threads:   pure.
 * Units:     *_ms are wall milliseconds since 1970.
 */
#pragma once

#include "pki/algorithm.h"

struct library_cert;

/* The tags of GeneralName. */
enum x509_name_tag {
    X509_NAME_IS_DNS = 0x82,
    X509_NAME_IS_URI = 0x86,
    X509_NAME_IS_IP = 0x87,
    X509_NAME_IS_DIRECTORY = 0xa4
};

/* The first byte of KeyUsage. */
#define X509_SIGNS       0x80u
#define X509_SIGNS_CERTS 0x04u
#define X509_SIGNS_LISTS 0x02u

struct x509 {
    struct str der;
    struct str serial;          /* the contents of the INTEGER */
    struct str issuer, subject; /* whole elements */
    struct str key;             /* the whole SubjectPublicKeyInfo */
    struct str extensions;      /* for der_next_extension */
    struct str names;    /* the subject's alternative names, for der_next; NULL without them */
    struct str purposes; /* the OIDs of the extended key usage; empty: any */
    struct str key_id;   /* of the subject; may be empty */
    struct public_key public;
    struct signature_scheme scheme; /* of its issuer's signature */
    struct library_cert *native;    /* set only in a cert_chain */
    int64_t not_before_ms, not_after_ms;
    unsigned version; /* 1 to 3 */
    unsigned usage;   /* X509_SIGNS*; all of them without the extension */
    int path_max;     /* -1: any */
    bool has_usage, is_ca;
};

/* A certificate, a revocation list or a request, and its signature. */
struct x509_signed {
    struct str der;
    struct str text;      /* the whole element that is signed */
    struct str fields;    /* its contents */
    struct str algorithm; /* the whole AlgorithmIdentifier */
    struct str signature;
    struct signature_scheme scheme;
};

/* Both ignore bytes after the end, and fail for algorithms other than RSA and ECDSA. */
bool x509_read_signed(struct str der, struct x509_signed *out) MUST_USE;
bool x509_read(struct str der, struct x509 *out) MUST_USE;
bool x509_is_self_issued(const struct x509 *x);
/* Moves past the next alternative name with this tag. */
bool x509_next_name(struct str *rest, int tag, struct str *name);
bool x509_has_purpose(const struct x509 *x, struct str oid);
