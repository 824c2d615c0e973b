/* Orders and renews the certificates of Credentials that use ACME (RFC 8555).
 *
 * Flow:      it checks the documents after each publication, and completes the objects for agents:
 *            a Credential with `acme` gets its certificate, and the response to an open challenge
 *            is added (acme_challenge.h).
 * Servers:   the writer orders. Certificates and open challenges are rows, which every server
 *            publishes, and the authority is asked to validate when all have pushed the response. A
 *            new writer drops the open challenges and starts over, but obeys a stored Retry-After.
 * Ownership: it is the module's state. Accounts and certificates are stored by acme_rows.h.
 *            The last good certificate stays until there is another, or without its Credential
 *            until it ends. The first may be one that the gateways had before
 *            (cmd/modules/acme/server/former_certificate.h).
 * Threads:   the server's loop.
 */
#pragma once

#include "cmd/server/state/state.h"

struct acme;
struct api;
struct object;
struct problems;

/* What is known of a Credential with `acme`. Texts are valid until the end of the turn. Only the
 * writer knows of orders. */
struct acme_status {
    struct str chain; /* PEM; empty: there is no certificate */
    bool is_former;   /* it is not from the Credential's authority, and will be replaced */
    bool is_ordering; /* an order is under way, or its certificate is on the way to the gateways */
    struct str problem; /* why the last order failed, or a host cannot be ordered; or empty */
    int64_t next_ms;    /* wall clock time of the next order; 0: none is planned */
};

void *acme_new(struct api *api, struct err *err);
void acme_free(void *state);
struct acme *acme_of_server(const struct server_state *s);
/* Add a problem for each Credential whose last order failed, or that has a host that cannot be
 * ordered. Only the writer has any. */
void acme_problems(const struct api *api, const struct map *elsewhere, struct problems *p);
struct acme_status acme_status(const struct acme *a, const struct object *credential);
/* End the pause after a failed order. The authority's Retry-After still applies, and a certificate
 * that is not due is not replaced. */
void acme_order_now(struct acme *a, const struct object *credential);
/* Treat the certificate as a former one, which serves only until the next order succeeds. */
void acme_make_due(struct acme *a, const struct object *credential);
