/* The DestinationRules that are derived from BackendTLSPolicies (cmd/modules/gateway_api/derive/backend_tls.h).
 *
 * Such a rule applies if it selects any gateway of the host, whichever service the host calls as.
 * It replaces only the TLS settings of the service's other rules.
 */
#pragma once

#include "mesh/base/multimap.h"
#include "mesh/compile/parts.h"

/* Add the rules that apply on this host to `rules`, by their host. */
void backend_tls_find_rules(struct compiler *b, struct multimap *rules);
/* Return the one of a service's rules that applies to the port, or NULL. */
const struct object *backend_tls_choose(struct multimap_list rules, const struct service *s,
                                        const struct service_port *port);
