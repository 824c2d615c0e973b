/* Findings about BackendTLSPolicies, and about the client certificates of Gateways. */
#pragma once

#include "mesh/analysis/parts.h"

/* `o` is a BackendTLSPolicy, or a Gateway of the Gateway API. */
void backend_tls_check(struct world *w, const struct check *c, const struct object *o);
/* Report the other documents whose calls a change makes fail. */
void backend_tls_check_change(struct world *w, const struct derivation *before, struct findings *f);
