/* Orders one certificate by ACME: the account, the order, a challenge for each host, the
 * certificate.
 *
 * Flow:      acme_attempt.c starts the order and gets the result; acme_serve.c answers challenges.
 * Ownership: an order is freed after `done`, or by acme_order_cancel.
 * Errors:    `done` gets them, with the authority's text.
 * Threads:   the loop given.
 * Source:    RFC 8555; RFC 7515 for signatures; RFC 7638 for the thumbprint of a key.
 */
#pragma once

#include "mesh/base/err.h"
#include "mesh/base/str.h"

struct acme_binding;
struct acme_order;
struct key;
struct loop;
struct resolver;
struct tls_context;

enum acme_challenge_type { ACME_HTTP, ACME_TLS_ALPN, ACME_DNS };

struct acme_host {
    struct str name;
    enum acme_challenge_type challenge;
    struct str failure; /* in a result: why the authority does not accept the host; or empty */
};

struct acme_challenge {
    const struct acme_host *host;
    struct str token, key_authorization;
};

struct acme_result {
    const struct err *err; /* NULL: `chain` and `key` are there, as PEM */
    struct str chain, key;
    int64_t retry_ms; /* the authority's Retry-After, or 0 */
    const struct acme_host *hosts;
    size_t host_count;
    bool is_about_hosts; /* nothing failed but the hosts that have a `failure` */
};

struct acme_order_options {
    struct loop *loop;
    struct resolver *resolver;
    struct tls_context *tls;
    const struct key *account;          /* lives as long as the order */
    const struct acme_binding *binding; /* the same; NULL: none */
    struct str directory, email;
    struct str replaces; /* acme_renewal_id of the certificate that is renewed, or empty */
    const struct acme_host *hosts;
    size_t host_count;
    /* Gets all challenges of DNS-01 before the first is served, so that their records spread
     * together. It may be NULL. */
    void (*prepare)(void *arg, const struct acme_challenge *c);
    /* Call acme_order_served later, once the challenge is answered or cannot be. */
    void (*serve)(void *arg, const struct acme_challenge *c);
    void (*done)(void *arg, const struct acme_result *r);
    void *arg;
};

struct acme_order *acme_order_start(const struct acme_order_options *o, struct err *err) MUST_USE;
void acme_order_served(struct acme_order *o, const struct err *err); /* NULL: it is answered */
void acme_order_cancel(struct acme_order *o);                        /* NULL is fine */
