/* Which logins outlast a change of their IdentityProvider.
 *
 * A login stays if the new rules give all that it has to the claims that it had. Release 0.4.0 kept
 * no claims; such a login stays while its rule and those before it are unchanged. What a login has
 * created ends with it, unless its rule has mayCreateCredentials.
 *
 * Ownership: a review lives for one turn, in the caller's arena.
 * Threads:   the server's loop.
 */
#pragma once

#include "cmd/modules/providers/server/rights.h"
#include "cmd/server/state/module.h"
#include "mesh/base/map.h"

struct review {
    const struct server_state *server;
    struct arena *arena;
    struct map providers; /* by name */
};

/* For each rule in `operators`, a digest of it and of those before it. */
struct str *review_rule_digests(const struct identity_provider *p, struct arena *a);

void review_init(struct review *r, const struct server_state *s, struct arena *a);
void review_done(struct review *r);
/* Add a provider that exists. Returns a text that changes with all that its logins depend on. */
struct str review_add_provider(struct review *r, struct str name,
                               const struct identity_provider *p);
/* Revoke the credentials that these providers no longer give. */
int review_revoke(struct review *r, struct err *err) MUST_USE;

/* Keep editors from an IdentityProvider, which could make them administrators. Warn of the
 * credentials that a change would revoke, and of the hosts that a deleted provider leaves. */
int review_change(struct change *x, enum server_change_step step);
