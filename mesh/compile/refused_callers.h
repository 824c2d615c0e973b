/* Finds the callers of this host whom a policy of the called service refuses by their identity
 * (mesh/catalog/refusals.h). Their calls must fail unless they use the mesh's mutual TLS.
 *
 * Ownership: refused_callers_done() frees the map; all else is in the compiler's `tmp`.
 */
#pragma once

#include "mesh/base/multimap.h"
#include "mesh/compile/parts.h"

struct refused_callers {
    struct multimap by_service; /* key -> struct refused_caller *, oldest policy first */
};

struct refused_caller {
    struct str identity;
    struct str policy;       /* NAMESPACE/NAME */
    const struct node *item; /* of the resource */
};

void refused_callers_init(struct refused_callers *all, struct compiler *b);
void refused_callers_done(struct refused_callers *all);
/* Return one that may be refused at this port, or NULL. `subset` may be NULL. */
const struct refused_caller *refused_callers_find(const struct refused_callers *all,
                                                  const struct service *s,
                                                  const struct service_port *port,
                                                  const struct labels *subset);
