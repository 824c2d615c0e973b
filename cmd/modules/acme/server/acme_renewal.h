/* Asks an authority when a certificate should be renewed.
 *
 * Ownership: a query is freed after `done`, or by acme_renewal_cancel.
 * Threads:   the loop given.
 * Source:    RFC 9773.
 */
#pragma once

#include "mesh/base/err.h"
#include "mesh/base/list.h"
#include "mesh/base/str.h"

struct acme_renewal;
struct arena;
struct loop;
struct resolver;
struct tls_context;
struct x509;

/* Limit (Certificates): Requests for the renewal information of ACME certificates at a time.
 * If exceeded: Further ones wait. */
#define ACME_RENEWALS_MAX 8u

/* `waiting` needs list_init. */
struct acme_renewal_queue {
    struct list_node waiting;
    unsigned running;
};

struct acme_renewal_options {
    struct acme_renewal_queue *queue;
    struct loop *loop;
    struct resolver *resolver;
    struct tls_context *tls;
    struct str directory, id;
    /* The loop calls it once. `renew_ms` is of the wall clock, and 0 if the authority suggests
     * nothing. `retry_ms` is its Retry-After, or 0. */
    void (*done)(void *arg, int64_t renew_ms, int64_t retry_ms, const struct err *err);
    void *arg;
};

/* Reads the first certificate of a chain in PEM, into the arena. That takes a fraction of the time
 * that the TLS library would. */
bool acme_read_first(struct str chain, struct arena *a, struct x509 *out) MUST_USE;
/* The identifier of the chain's first certificate; empty if it names no key of its issuer. */
struct str acme_renewal_id(struct str chain, struct arena *a);

struct acme_renewal *acme_renewal_start(const struct acme_renewal_options *o) MUST_USE;
void acme_renewal_cancel(struct acme_renewal *x); /* NULL is fine */
