/* Evaluates the AuthorizationPolicies of a listener for a request or a connection.
 *
 * Flow:      filter/authorization.c evaluates each request and new connection; http/recheck.c
 *            evaluates open ones again when the policies change.
 * Threads:   any.
 */
#pragma once

#include "proxy/telemetry/stream_info.h"

/* The first rule of the set that matches, or NULL. */
const struct authorization_rule *authorize_find(const struct policy_set *set,
                                                const struct stream_info *s);

/* Return a condition because of which a rule of the set does not match, or NULL if it matches. Of
 * several alternatives, the one with the fewest failing conditions is chosen. */
const struct condition *authorize_find_failing(const struct policy_set *set,
                                               const struct authorization_rule *r,
                                               const struct stream_info *s);

/* Called for each set that refuses, or would refuse if it were not AUDIT or a dry run. */
typedef void authorize_match_fn(void *arg, const struct policy_set *set,
                                const struct authorization_rule *rule);
/* False if the request is refused; s->policy then names the rule. `on_match` may be NULL. */
bool authorize(const struct policy_set *sets, size_t count, struct stream_info *s,
               authorize_match_fn *on_match, void *arg);
/* Do the rules read an address, and nothing that a login could change? */
bool authorize_are_address_rules(const struct authorization_rule *rules, size_t count);
/* Is it certain that a gateway's policies refuse the client for its address, whatever a password or
 * a login says? An authorizer then need not be asked. */
bool authorize_refuses_address(const struct stream_info *s);
