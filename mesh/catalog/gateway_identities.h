/* The identities of the gateways. Services believe only these about the address of a client.
 *
 * Any host can declare a gateway. It counts if it was granted that role, or if a Gateway selects it
 * by labels that were granted (entitlement.h).
 *
 * Threads:   pure, any.
 */
#pragma once

#include "mesh/catalog/catalog.h"

/* Return them sorted and each once, with blanks between them. */
struct str gateway_identities_list(const struct catalog_input *in, struct arena *a);
