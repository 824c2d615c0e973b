/* BackendTLSPolicies, and the client certificates of Gateways.
 *
 * Flow:   each Gateway gets a DestinationRule for each policy of a service to which its routes
 *         lead. The rule has BACKEND_TLS_ANNOTATION, so it adds TLS to the service's other rules.
 *         Its Credential is derived too, in the Gateway's namespace: it has the authorities of the
 *         policy, and the certificate of the Gateway.
 * Errors: if the authorities or the certificate are missing, the rule is derived without its
 *         Credential, so that calls fail.
 */
#pragma once

#include "cmd/modules/gateway_api/derive/verdicts.h"
#include "mesh/base/multimap.h"

/* Why a reference cannot be used. */
struct backend_tls_flaw {
    const char *reason; /* as in the API's conditions; NULL: it can */
    struct str message, remedy;
    const struct node *at;
};

struct backend_tls_verdict {
    struct backend_tls_flaw flaw; /* of the first such reference */
    bool fails;                   /* calls fail because of it */
    const struct object *rival;   /* an older policy that has one of its targets, or NULL */
};

/* `o` is a BackendTLSPolicy, or a Gateway for its client certificate. Others have no flaw. */
struct backend_tls_verdict backend_tls_judge(const struct derivation *d, const struct object *o,
                                             struct arena *a);
/* The Gateways whose routes lead to a target of the policy, as struct source. For a Gateway:
 * itself, if it is among those of any policy. */
struct multimap_list backend_tls_gateways(const struct derivation *d, const struct object *policy,
                                          struct arena *a);
