/* Parses tokens (JWT) and verifies their signatures. Each worker caches the tokens that it has
 * verified, so that a token that is sent with every request is verified once.
 *
 * Flow:      authenticate.c has each token of a request verified here, and checks its claims. A
 *            token that the issuer's keys do not verify makes the worker ask the control thread
 *            for newer keys; the request does not wait for them.
 * Ownership: a token is refcounted by the requests that use it; the cache holds one reference.
 * Threads:   the worker's.
 * Limits:    for each key set, TOKENS_KEPT parsed tokens. Beyond that only digests are kept, up
 *            to TOKEN_DIGESTS_KEPT, and such a token is parsed again but not verified.
 */
#pragma once

#include "mesh/base/hash.h"
#include "pki/jwt.h"
#include "proxy/worker/worker.h"

/* Limit (Tokens): Verified tokens that a worker remembers for a key set, in 4 MiB.
 * If exceeded: Older tokens are verified again. */
#define TOKEN_DIGESTS_KEPT 131072u
#define TOKENS_KEPT        1024u
#define TOKENS_KEY         "/keys/" /* prefix that tells a source of keys from a service key */

struct jwk_set;

struct verified_token {
    unsigned refs;
    struct arena arena;
    struct jwt jwt;
    struct str issuer, subject;
    double not_before_s, expires_s; /* infinite if the claim is absent */
    uint8_t digest[HASH_BYTES];     /* SHA-256 of its text; only tokens_verify sets it */
};

/* In ascending order of how close the token came to being accepted. If several rules reject a
 * token, the client gets the highest status. */
enum token_status {
    TOKEN_UNKNOWN_ISSUER,
    TOKEN_KEYS_MISSING,
    TOKEN_MALFORMED,
    TOKEN_NO_KEY,
    TOKEN_BAD_SIGNATURE,
    TOKEN_TOO_MANY_KEYS,
    TOKEN_EXPIRED,
    TOKEN_NOT_YET_VALID,
    TOKEN_BAD_AUDIENCE,
    TOKEN_TOO_MANY,
    TOKEN_KEYS_AWAITED, /* undecided until the issuer's keys have been fetched */
    TOKEN_VALID,
};

/* Parse a token without verifying it. NULL if it is malformed. */
struct verified_token *token_decode(struct str text);
/* Parse a token and verify its signature; `keys` may be NULL. With TOKEN_VALID, *out is a new
 * reference. */
enum token_status token_verify(struct jwk_set *keys, struct str text, struct verified_token **out);
void token_unref(struct verified_token *t); /* NULL is fine */

/* Like token_verify, with the keys of a rule and the cache of `worker`. A token_verify_fn. */
enum token_status tokens_verify(void *worker, const struct token_rule *rule, struct str text,
                                struct verified_token **out);

/* Worker events. */
void tokens_init(struct worker *w);
void tokens_trim(struct worker *w); /* frees the keys that no rule uses */
void tokens_done(struct worker *w);
