/* Orders and renews the certificates of Credentials that use ACME (RFC 8555).
 *
 * Flow:      it checks the documents after each publication, and completes the objects for agents:
 *            a Credential with `acme` gets its certificate, and the response to an open challenge
 *            is added (acme_challenge.h).
 * Servers:   the writer orders. Certificates and open challenges are rows, which every server
 *            publishes, and the authority is asked to validate when all have pushed the response. A
 *            new writer drops the open challenges and starts over, but obeys a stored Retry-After.
 * Ownership: server.c owns it. Accounts and certificates are stored by store/records/acme_rows.h.
 *            The last good certificate stays until there is another.
 * Threads:   the server's loop.
 */
#pragma once

#include "cmd/server/state/state.h"

struct acme;
struct problems;

struct acme *acme_new(struct server_state *s, struct err *err) MUST_USE;
void acme_free(struct acme *a); /* NULL is fine */
/* Add a problem for each Credential whose last order failed, or that has a host that cannot be
 * ordered. Only the writer has any. */
void acme_problems(const struct acme *a, struct problems *p);
