/* The identities of the gateways. Services believe only these about the address of a client.
 *
 * Any host can declare a gateway. It counts if it was granted that role, or if a Gateway selects it
 * by labels that were granted (entitlement.h). A team can write a Gateway that is limited to its
 * namespace, so the gateways of such a document count only there, and in the namespaces that its
 * routes lead to. A route to another namespace counts only if a team cannot write it by itself.
 *
 * Threads:   pure, any.
 */
#pragma once

#include "mesh/catalog/catalog.h"

enum gateway_reach { GATEWAY_OF_NOBODY, GATEWAY_OF_NAMESPACE, GATEWAY_OF_MESH };

/* Return those of one reach, sorted and each once, with blanks between them. One of a namespace is
 * listed as NAMESPACE=IDENTITY for each namespace that believes it. */
struct str gateway_identities_list(const struct catalog_input *in, enum gateway_reach reach,
                                   struct arena *a);
/* Return those that a host with services in these namespaces believes. */
struct str gateway_identities_for(const struct catalog *c, const struct str *namespaces,
                                  size_t count, struct arena *a);
/* A digest of what a VirtualService adds to the list of GATEWAY_OF_NAMESPACE. Digests add up. */
uint64_t gateway_identities_digest(const struct catalog_input *in, const struct object *routes);
