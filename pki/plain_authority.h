/* An authority of one self-signed certificate, for machines that prove their addresses to each
 * other outside the mesh. Its certificates have no SPIFFE identity, and serve clients and servers.
 *
 * Ownership: certificates and keys are PEM. The caller wipes the buffer of a key.
 * Errors:    for people.
 * Threads:   any.
 * Units:     *_ms are milliseconds since 1970.
 */
#pragma once

#include "mesh/base/buf.h"
#include "mesh/base/err.h"

struct key;

struct plain_authority {
    struct str cert, key;
};

int plain_authority_create(const char *purpose, int64_t now_ms, struct buf *cert, struct buf *key,
                           struct err *err) MUST_USE;
/* A certificate for `host`, a name or an address, and for 127.0.0.1. It lasts a year, and begins
 * when the authority does, so that a clock that runs ahead does no harm. */
int plain_authority_issue(const struct plain_authority *a, const struct key *subject,
                          struct str host, int64_t now_ms, struct buf *cert,
                          struct err *err) MUST_USE;
/* Is `cert` of this authority, this key and this host, with two thirds of a year left? */
bool plain_authority_is_fresh(const struct plain_authority *a, const struct key *subject,
                              struct str host, int64_t now_ms, struct str cert);
