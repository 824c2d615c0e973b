/* What Istio reads into documents of the Kubernetes Gateway API: ServiceEntries as parents, and the
 * labels of a Gateway. The decoder does not refuse these, so a stored document always loads. */
#pragma once

#include "cmd/modules/gateway_api/kinds/gateway_api.h"
#include "mesh/analysis/parts.h"

void istio_conventions_check_labels(struct world *w, const struct check *c, const struct object *o);
/* Check a parent inside the mesh. Returns false if it is a ServiceEntry that is missing. */
bool istio_conventions_check_entry(struct world *w, const struct check *c,
                                   const struct object *route, const struct gwapi_parent *p);
/* Report a selector that is meant for the pods of a Gateway, and return whether it is one. */
bool istio_conventions_check_selector(struct world *w, const struct check *c,
                                      const struct workload_query *q, const struct node *at);
