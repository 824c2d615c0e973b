/* The checks of a token from an IdentityProvider, and the rules that its claims fit.
 *
 * Ownership: results point into the token, the document and the arena.
 * Threads:   pure, apart from the key set.
 * Source:    OpenID Connect Core 1.0, 3.1.3.7.
 */
#pragma once

#include "cmd/modules/providers/documents/identity_provider.h"
#include "pki/jwt.h"

#define CLAIMS_SKEW_MS 60000 /* by which the issuer's clock may be ahead */

struct jwk_set;

enum claims_verdict {
    CLAIMS_GOOD,
    CLAIMS_BAD,           /* the reason is for operators only */
    CLAIMS_NOT_NOW,       /* it is genuine, and its holder may learn the reason */
    CLAIMS_UNKNOWN_KEY,   /* the issuer may have a new key */
    CLAIMS_BAD_SIGNATURE, /* or one that has the ID of the former */
};

/* Check the signature, issuer, audience and times. `err` has the reason unless it is
 * CLAIMS_GOOD. */
enum claims_verdict claims_verify(const struct identity_provider *p, struct jwk_set *keys,
                                  const struct jwt *token, int64_t now_ms, struct err *err);
/* Check only the issuer, the audience and the client. */
int claims_check_parties(const struct identity_provider *p, const struct node *claims,
                         struct err *err) MUST_USE;
/* Of the signed part, since a signature can be written in several ways. */
struct str claims_digest(const struct jwt *token, struct arena *a);
int64_t claims_expiry_ms(const struct node *claims); /* of a token that was verified */

/* NULL if it is absent. So is an `email` whose `email_verified` is false. */
const struct node *claims_find(const struct node *claims, const struct str *path, size_t count);
/* Of a string or a number; else empty. */
struct str claims_text(const struct node *claims, const struct str *path, size_t count);
struct str claims_path_text(const struct str *path, size_t count, struct arena *a);

/* The first condition that does not hold, or NULL. */
const struct claim_condition *claims_failing(const struct node *claims,
                                             const struct claim_condition *when, size_t count);
/* The first rule whose conditions hold, or NULL. */
const struct host_rule *claims_host_rule(const struct identity_provider *p,
                                         const struct node *claims);
const struct operator_rule *claims_operator_rule(const struct identity_provider *p,
                                                 const struct node *claims);
/* Is `claim` absent, and is it the one called `name`? An empty name stands for any. */
bool claims_lack(const struct node *claims, struct str claim, struct str name);
/* Could the rule fit if the token had the claim `name`, and any others that it lacks? */
bool claims_is_undecided(const struct operator_rule *r, const struct node *claims, struct str name);

/* The run of a CI job and who has started it, as "run_id=7 actor=ann"; empty for other tokens. */
struct str claims_job(const struct node *claims, struct arena *a);
