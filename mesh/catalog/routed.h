/* Finds the addresses of a service's instances at which calls are served as calls to its name
 * (mesh/schema/by_address.h).
 *
 * Only the port that a host has registered counts, so a Service cannot take the calls of other
 * programs. An instance that is drained or away keeps its addresses, because callers still dial
 * them.
 *
 * Threads:   pure, any.
 */
#pragma once

#include "mesh/schema/model.h"

struct service_document;

/* Fill `s->routed`, once the service has its workloads. If its document lists ports, the instances
 * at other ports, such as those for administration, are left out. */
void routed_find_addresses(struct service *s, const struct service_document *d, struct arena *a);
/* Return the first of the further addresses that this host routes to the service, or NULL. */
const struct former_address *routed_find_former(const struct self *self, const struct service *s);
