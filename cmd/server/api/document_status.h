/* The `status` of the documents of the Kubernetes Gateway API, from the mesh as it is now.
 *
 * Threads: the server's loop.
 */
#pragma once

#include "cmd/server/state/state.h"
#include "mesh/kinds/object.h"

/* Return the status of the stored document of that kind, namespace and name, or NULL if it has
 * none. It may bring the catalog up to date, which frees replaced documents. */
struct node *document_status(struct server_state *s, const struct object_meta *m, struct arena *a);
