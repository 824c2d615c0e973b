/* The Kubernetes Gateway API in the server.
 *
 * Threads: the server's loop.
 */
#pragma once

#include "cmd/server/change/change.h"
#include "cmd/server/state/module.h"

/* Return the derivation after a change that writes a Gateway, or NULL. The caller frees it. */
struct derivation *gateway_api_derive(const struct change *x);

/* The hooks of confine_routes.c and document_status.c. */
bool confine_routes_may_edit(struct confine_review *r, bool is_deleted);
void confine_routes_review_whole_host(const struct confine_review *r, struct str host);
struct node *document_status(const struct api *api, const struct map *elsewhere,
                             const struct object_meta *m, struct arena *a);
void document_status_problems(const struct api *api, const struct map *elsewhere,
                              struct problems *p);
