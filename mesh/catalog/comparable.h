/* Which instances of a service get the same kind of calls, so that their results can be compared.
 *
 * The DestinationRules that count are those that can apply to a call: in the namespace of the
 * service, in the root namespace, and in those of the callers. `callers` has the latter as keys.
 *
 * Threads:   pure, any. The catalog is one of catalog_build().
 */
#pragma once

#include "mesh/schema/model.h"

/* Does a rule name a load balancer for the service, or for one of its ports or subsets? */
bool catalog_names_balancer(const struct catalog *c, const struct service *s,
                            const struct map *callers);
/* Return a number that is equal for workloads which belong to the same subsets. */
uint64_t catalog_subsets_of(const struct catalog *c, const struct service *s,
                            const struct map *callers, const struct workload *w);
