/* The `status` of the documents of the Kubernetes Gateway API, from the mesh as it is now, and the
 * same as problems for weft status.
 *
 * Threads: the server's loop.
 */
#pragma once

#include "cmd/server/api/problems/listening.h"

struct problems;

/* Return the status of the stored document of that kind, namespace and name, or NULL if it has
 * none. It may bring the catalog up to date, which frees replaced documents. `elsewhere` is as for
 * listening_survey_new(). */
struct node *document_status(const struct api *api, const struct map *elsewhere,
                             const struct object_meta *m, struct arena *a);
void document_status_problems(const struct api *api, const struct map *elsewhere,
                              struct problems *p);
