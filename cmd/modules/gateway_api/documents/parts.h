/* What the files of this folder share. mesh/kinds/module.h describes the hooks. */
#pragma once

#include "cmd/modules/gateway_api/kinds/gateway_api.h"
#include "mesh/analysis/parts.h"
#include "mesh/kinds/module.h"

/* analysis.c */
void gateway_api_check(struct world *w, const struct check *c, const struct object *o);
void gateway_api_check_backends(struct world *w, const struct check *c, const struct object *o);
void gateway_api_check_change(struct world *w, const struct derivation *before, struct findings *f);

/* backend_tls.c. `o` is a BackendTLSPolicy, or a Gateway of the Gateway API. */
void backend_tls_check(struct world *w, const struct check *c, const struct object *o);
/* Report the other documents whose calls a change makes fail. */
void backend_tls_check_change(struct world *w, const struct derivation *before, struct findings *f);

/* istio_conventions.c */
void istio_conventions_check_labels(struct world *w, const struct check *c, const struct object *o);
/* Check a parent inside the mesh. Returns false if it is a ServiceEntry that is missing. */
bool istio_conventions_check_entry(struct world *w, const struct check *c,
                                   const struct object *route, const struct gwapi_parent *p);
/* Report a selector that is meant for the pods of a Gateway, and return whether it is one. */
bool istio_conventions_check_selector(struct world *w, const struct check *c,
                                      const struct workload_query *q, const struct node *at);

/* routes.c */
extern const struct route_hooks gwapi_request_routes;    /* HTTPRoute and GRPCRoute */
extern const struct route_hooks gwapi_connection_routes; /* TLSRoute and TCPRoute */
