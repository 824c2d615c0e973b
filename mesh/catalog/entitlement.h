/* Whether a selector that gives something (keys, calls) may select a workload.
 *
 * A host declares its labels itself. All of them count for rules that restrict a workload. For a
 * selector that gives, those in `ungranted` of struct local_service do not, except that those in
 * `namespace_only` count if the selector's namespace `ns` is the workload's. Only the server fills
 * these lists (cmd/server/publish/label_grants.h).
 */
#pragma once

#include "mesh/schema/model.h"

/* The role of a gateway, which is granted like a label with the value "true". */
#define GATEWAY_LABEL "weft/gateway"

struct catalog;
struct policy_target;

/* Report whether many services have this label in common: the version, the network, the role. */
bool entitlement_is_common(struct str key);
/* Report whether the workload needs a grant for this key of a selector that matches it. */
bool entitlement_lacks(const struct local_service *s, struct str ns, const struct labels *selector,
                       struct str key);
/* Report whether the selector matches and needs no further grant. */
bool entitlement_selects(const struct local_service *s, struct str ns,
                         const struct labels *selector);
/* Return the selector, or the role of a gateway in place of a selector without labels. */
const struct labels *entitlement_gateway_selector(const struct labels *selector);
/* As entitlement_selects(), for a workload that must be a gateway. */
bool entitlement_selects_gateway(const struct local_service *s, struct str ns,
                                 const struct labels *selector);
/* Report whether a policy in `ns` applies to the workload, and may give it secrets. */
bool entitlement_has_policy(const struct catalog *c, struct str ns, const struct policy_target *t,
                            const struct local_service *s);
