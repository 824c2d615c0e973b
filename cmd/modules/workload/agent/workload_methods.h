/* The methods of the SPIFFE Workload API, as functions from a request to a response.
 *
 * Flow:      workload_api.c finds the caller's service, and calls a method for each request. For a
 *            stream it calls it again whenever the facts may have changed.
 * Errors:    ERR_INVALID: the request or its token is wrong. ERR_DENIED: it asks for what the
 *            service does not have. ERR_IO: the credential has not arrived.
 * Threads:   the control thread.
 * Source:    SPIFFE, "The SPIFFE Workload API", and its workload.proto.
 */
#pragma once

#include "mesh/base/buf.h"
#include "mesh/base/err.h"
#include "mesh/schema/model.h"

struct creds;
struct tls_rules;

/* All that the methods know. */
struct workload_facts {
    const struct local_service *service;
    const struct creds *creds;     /* of the service; NULL: there are none */
    const struct tls_rules *trust; /* further authorities; may be NULL */
    struct str trust_domain;
    struct str jwks; /* may be empty */
    /* The valid token of one of service->jwts, or an empty text. */
    struct str (*token)(const struct workload_facts *f, const struct label *jwt);
    const void *arg;
    int64_t now_ms; /* on the wall clock */
};

struct workload_method {
    const char *name;
    bool is_stream; /* its request has no members */
    /* Append the response, which may contain a private key. */
    int (*answer)(const struct workload_facts *f, struct str request, struct arena *a,
                  struct buf *out, struct err *err);
};

/* The method with this path, or NULL. */
const struct workload_method *workload_method_find(struct str path);
