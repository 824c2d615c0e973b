/* Makes a list of revoked certificates (RFC 5280 section 5).
 *
 * Flow:      cmd/server/hosts/revoked_certificates.c chooses the entries; this file signs them.
 *            crl.h reads lists.
 * Errors:    for people.
 * Units:     *_ms are milliseconds since 1970; X.509 cuts them to seconds.
 */
#pragma once

#include "mesh/base/buf.h"
#include "mesh/base/err.h"

struct cert_chain;
struct key;

struct crl_entry {
    struct str serial; /* hex */
    int64_t at_ms;
};

struct crl_draft {
    const struct cert_chain *issuer; /* its first certificate signs */
    const struct key *issuer_key;
    const struct crl_entry *entries;
    size_t count;
    uint64_t number; /* rises from list to list */
    int64_t now_ms, next_ms;
};

/* Limit (Hosts): Certificates in the list of `weft host crl`.
 * If exceeded: 413. Envoy gets those of ejected hosts first, and `weft status` says so. */
#define CRL_ENTRIES_MAX 50000u

int crl_write(const struct crl_draft *d, struct buf *pem, struct err *err) MUST_USE;
