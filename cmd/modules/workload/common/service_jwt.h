/* The JWT by which a service's programs prove their identity to others: a JWT-SVID of SPIFFE that
 * is also an ID token of OpenID Connect.
 *
 * Flow:      a server signs it with a key of jwt_keys.h. An agent reads it to schedule its renewal,
 *            and verifies those that programs are shown.
 * Ownership: texts that are read live in the arena.
 * Errors:    for people.
 * Threads:   any.
 */
#pragma once

#include "mesh/base/buf.h"
#include "mesh/base/err.h"
#include "pki/jwt.h"

struct jwk_set;
struct key;

#define SERVICE_JWT_LIFETIME_MS 3600000ll
/* Limit (Tokens): Size of the audience of a service's JWT, and of service_jwt_issuer.
 * If exceeded: An error in the file. */
#define SERVICE_JWT_TEXT_MAX 512u
/* Limit (Tokens): JWTs of services in one request.
 * If exceeded: 422; agents request the rest separately. */
#define SERVICE_JWT_REQUESTS_MAX 32u

struct service_jwt {
    struct str issuer, subject;
    struct str audience; /* or several, each but the last followed by a comma and a blank */
    struct str ns, account, host;
    int64_t issued_ms, expires_ms; /* on the wall clock; a token has whole seconds */
};

int service_jwt_check_issuer(struct str url, struct err *err);
int service_jwt_check_audience(struct str audience, struct err *err);
bool service_jwt_has_audience(struct str audiences, struct str one);
/* Take the first audience of the list. Returns false at its end. */
bool service_jwt_next_audience(struct str *audiences, struct str *one);

/* Append the token. `key` is RSA. */
int service_jwt_sign(const struct service_jwt *claims, const struct key *key, struct str key_id,
                     struct buf *out, struct err *err) MUST_USE;
/* Read a token without verifying it. False if it lacks the subject, the audience or a lifetime. */
bool service_jwt_read(struct str token, struct arena *a, struct jwt *parts,
                      struct service_jwt *claims);

struct service_jwt_verifier {
    struct jwk_set *keys; /* NULL: there are none */
    struct str trust_domain, audience;
    int64_t now_ms;
};

/* Like service_jwt_read, but ERR_INVALID unless the token is valid for this verifier. */
int service_jwt_verify(const struct service_jwt_verifier *v, struct str token, struct arena *a,
                       struct jwt *parts, struct service_jwt *claims, struct err *err) MUST_USE;
