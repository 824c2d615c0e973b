/* How a derived Gateway names a Credential of another namespace, which a ReferenceGrant has lent.
 *
 * Only the derivation writes such a name. A document of a user that has one is refused, and never
 * reaches the catalog.
 */
#pragma once

#include "mesh/kinds/gateway.h"

#define LENT_CREDENTIAL "kubernetes-gateway://" /* before NAMESPACE/NAME, as in Istio */

struct credential_place {
    struct str ns, name;
    bool is_lent; /* then only its certificate is used: the lender must not choose the clients */
};

/* Find the Credential of a server's i-th certificate, for a gateway of `ns`. Returns false past the
 * last. */
bool lent_credential_at(const struct server_tls *t, struct str ns, size_t i,
                        struct credential_place *out);
/* Is this a Gateway that names a lent Credential? */
bool lent_credential_is_named(const struct object *o);
