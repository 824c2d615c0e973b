/* What the token of a machine admits it to: the same as a join token would, by the first rule of
 * the IdentityProvider that fits.
 *
 * Ownership: the result lives in the arena and the document.
 * Threads:   the server's loop.
 */
#pragma once

#include "cmd/modules/providers/server/providers.h"
#include "store/records/ledger.h"

/* The join token that would give a host what this rule gives it. */
struct ledger_token admission_token(const struct host_rule *r, struct arena *a);
/* `source` is the address from which the machine calls; NULL: it is not checked. */
int admission_of(const struct verified *v, const struct addr *source, struct arena *a,
                 struct ledger_admission *out, struct provider_refusal *refusal) MUST_USE;
