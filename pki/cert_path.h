/* Certification paths (RFC 5280, 6): from a leaf, through certificates sent with it, to a root.
 *
 * Flow:      mbedTLS checks signatures, path lengths and revocation lists along the chain in the
 *            order in which it was sent. This file adds validity times, name constraints, critical
 *            extensions and purposes, and tries other orders if that path fails.
 * Limits:    CERT_PATH_MAX certificates in a path, CERT_PATH_TRIES other paths.
 * Threads:   any; chains are only read.
 */
#pragma once

#include "pki/cert.h"

#define CERT_PATH_MAX   10u /* the leaf, mbedTLS's eight intermediates, the root */
#define CERT_PATH_TRIES 8u

struct mbedtls_x509_crl;

struct cert_path {
    const struct mbedtls_x509_crt *certs[CERT_PATH_MAX]; /* the leaf first */
    size_t count;
    uint32_t flags; /* MBEDTLS_X509_BADCERT_* and _BADCRL_* */
};

struct cert_trust {
    struct mbedtls_x509_crt *roots;
    struct mbedtls_x509_crl *crl; /* may be NULL */
    int64_t wall_ms;              /* or CERT_ANY_TIME */
    enum cert_role role;
    bool checks_purpose; /* the key usages of the whole path must allow the role */
};

/* A verification callback of mbedTLS that moves each certificate and its flags into a path. */
int cert_path_collect(void *path, struct mbedtls_x509_crt *x, int depth, uint32_t *flags);

/* `path` is empty, or is what mbedTLS has found for `chain`. It becomes a valid path; on failure
 * its flags say why. */
int cert_path_find(struct cert_path *path, struct mbedtls_x509_crt *chain,
                   const struct cert_trust *trust, struct err *err);

/* The first expiry of a certificate of the path, or of a revocation list of one of its issuers. */
int64_t cert_path_until_ms(const struct cert_path *path, const struct cert_trust *trust);

/* Whether the extension may be critical although mbedTLS does not process it. */
bool cert_extension_is_known(struct str oid);

/* Whether the chain that this thread last received had a certificate that mbedTLS cannot read. */
bool cert_peer_chain_was_incomplete(void);
#define CERT_UNREADABLE "is malformed or uses an unsupported algorithm, such as Ed25519"
