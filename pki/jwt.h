/* A JSON Web Token (RFC 7519) in its compact form: three parts in base64url, joined by dots.
 *
 * Flow:      jwt_read parses a token; nothing in it is trusted until jwk_set_verify accepts it.
 * Ownership: all strings point into the arena or the token.
 * Safety:    a header with "crit" or a repeated member is refused. The header's own references to
 *            keys (jwk, jku, x5u, x5c) are ignored.
 * Formats:   the parts may be padded, as those of AWS's load balancer are.
 * Limits:    JWT_BYTES_MAX, which no request head exceeds.
 */
#pragma once

#include "mesh/format/node.h"

/* Limit (Tokens): Size of a token (JWT). If exceeded: It is refused. */
#define JWT_BYTES_MAX (64u << 10)

struct jwt {
    struct str alg, kid;       /* of the header; kid may be empty */
    struct str text;           /* what is signed */
    struct str signature;      /* its bytes */
    struct str payload;        /* base64url */
    const struct node *claims; /* a map; NULL: the payload is something else */
};

bool jwt_read(struct str token, struct arena *a, struct jwt *out);
