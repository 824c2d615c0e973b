/* The DestinationRules that are derived from BackendTLSPolicies (gateway_api/derive/backend_tls.h).
 *
 * Such a rule applies if it selects any gateway of the host, whichever service the host calls as.
 * It replaces only the TLS settings of the service's other rules.
 *
 * Errors:    calls fail if that TLS would show one gateway's certificate for another. Hosts and
 *            documents come in any order, so weft apply cannot always refuse that.
 */
#pragma once

#include "mesh/base/multimap.h"
#include "mesh/compile/parts.h"

struct backend_rules {
    struct multimap by_host; /* those that apply on this host; the caller frees it */
};

struct backend_choice {
    const struct object *rule; /* NULL: none applies */
    struct str obstacle;       /* why calls must fail, with the remedy; empty: they need not */
};

struct backend_rules backend_tls_find_rules(struct compiler *b);
struct backend_choice backend_tls_choose(struct compiler *b, const struct backend_rules *all,
                                         const struct service *s, const struct service_port *port);
