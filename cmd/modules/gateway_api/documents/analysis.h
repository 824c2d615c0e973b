/* The checks of the documents of the Kubernetes Gateway API against other documents. */
#pragma once

#include "mesh/analysis/parts.h"

void gateway_api_check_gateway(struct world *w, const struct check *c, const struct object *o);
void gateway_api_check_route(struct world *w, const struct check *c, const struct object *o);
void gateway_api_check_backends(struct world *w, const struct check *c, const struct object *o);
/* Refuse a Gateway or VirtualService that has the name of a derived one. */
void gateway_api_check_name(struct world *w, const struct check *c, const struct object *o);
/* Check what a change does to the routes that it does not touch. The index has the state after. */
void gateway_api_check_change(struct world *w, const struct derivation *before, struct findings *f);
