/* The certificates of ejected and removed hosts, and of revoked grants, as X.509 revocation lists.
 * Agents need none (ejections.h).
 *
 * Flow:      `weft host crl` prints the lists, and the server gives their serial numbers to Envoys.
 * Ownership: the entries live in the arena that is passed.
 * Threads:   the server's loop.
 */
#pragma once

#include "cmd/server/state/state.h"
#include "pki/crl_write.h"

struct revoked_certificates {
    struct crl_entry *entries; /* those of ejections first */
    size_t count;
    int64_t last_end_ms; /* when the last of them expires */
};

/* List those that expire after `after_ms`. */
int revoked_certificates_list(const struct server_state *s, int64_t after_ms, struct arena *a,
                              struct revoked_certificates *out, struct err *err) MUST_USE;
/* Append a list of each issuer. It is valid for `valid_ms` from now. */
int revoked_certificates_sign(const struct server_state *s, const struct revoked_certificates *list,
                              int64_t valid_ms, struct buf *pem, struct err *err) MUST_USE;
