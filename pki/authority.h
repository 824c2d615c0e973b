/* A signing authority of the mesh: an issuing certificate with its key, the certificates between it
 * and a root, and the root.
 *
 * Flow:      ca.c has one, or two during a rotation. An operator's certificates are checked here
 *            before anything changes.
 * Ownership: one owner until authority_free, which wipes the key.
 * Errors:    messages name the file and the certificate, and give a remedy.
 * Limits:    AUTHORITY_CHAIN_MAX certificates below the root.
 */
#pragma once

#include "mesh/base/err.h"
#include "mesh/base/str.h"
#include "pki/cert.h"

/* Limit (Certificates): Certificates that lead from an imported authority to its root.
 * If exceeded: The authority is refused. */
#define AUTHORITY_CHAIN_MAX 3u

/* PEM texts, each with its name for error messages. */
struct authority_text {
    const char *name;
    struct str text;
};

struct authority_texts {
    struct authority_text certificate, key;
    struct authority_text chain; /* more certificates, in any order; may be empty */
    struct authority_text roots;
    struct str passphrase; /* of the key; may be empty */
};

struct authority {
    struct cert_chain *chain; /* the issuer, and those between it and the root, in order */
    struct cert_chain *roots;
    struct key *key;               /* NULL: it is encrypted, and there was no passphrase */
    struct cert_info issuer, root; /* the root is the one that the chain leads to */
    int64_t not_after_ms;          /* the earliest expiry from the issuer to the root */
    char *chain_pem, *roots_pem;
};

/* Checks that the texts belong together, but not their validity times. With `may_be_locked`, a key
 * that cannot be decrypted is not an error, but the authority cannot sign. */
struct authority *authority_new(const struct authority_texts *t, bool may_be_locked,
                                struct err *err) MUST_USE;
struct authority *authority_free(struct authority *a); /* NULL is fine; returns NULL */

/* Checks that every certificate is valid at that time. */
int authority_check_time(const struct authority *a, int64_t now_ms, struct err *err) MUST_USE;
/* Whether the certificate is that of a self-signed authority. */
bool authority_is_root(const struct cert_chain *c);
