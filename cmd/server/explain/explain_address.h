/* Explains calls to the address of an instance. It is private to this folder. */
#pragma once

#include "cmd/server/explain/explain_parts.h"

/* If the caller's rules serve a call to this address as one to a service's name, follow it and
 * return true. The view, the rules and the request must be set. */
bool explain_routed_address(struct explanation *e, const struct addr *to);
/* Return the registered workload with this address and port, or NULL. */
const struct workload *explain_find_instance(const struct catalog *c, const struct addr *at);
/* Add the route of a call that goes to the address that was dialled. */
void explain_add_dialled(struct explanation *e, const struct addr *to);
/* Follow a call that goes to the instance that was dialled. */
void explain_direct_address(struct explanation *e, const struct workload *w, const struct addr *to);
