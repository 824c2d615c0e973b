/* A login exchanges the token of an IdentityProvider for an operator's credential.
 *
 * Ownership: results live in the arena and the document.
 * Threads:   the server's loop.
 */
#pragma once

#include "cmd/modules/providers/server/providers.h"
#include "store/records/operator_rows.h"

/* Add the claims of a UserInfo response that the token lacks. It must have the token's `sub`. */
int login_add_claims(struct verified *v, struct str userinfo, struct arena *a,
                     struct provider_refusal *refusal) MUST_USE;
/* Must the provider's UserInfo be asked before the token is judged? */
bool login_needs_userinfo(const struct verified *v, bool has_access_token, struct arena *a);
/* The credential that the rules give, without its ID and secret. Its creator names provider, rules
 * and subject. */
int login_credential(const struct verified *v, int64_t now_ms, struct arena *a,
                     struct operator_row *out, struct provider_refusal *refusal) MUST_USE;
/* "PROVIDER/VALUE", in lower case and with '_' for unusual ASCII characters. */
struct str login_name(struct str provider, struct str value, struct arena *a);
