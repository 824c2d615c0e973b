/* The documents that the parameters `namespace`, `name` and `site` of a request select. */
#pragma once

#include "cmd/server/api/call/api_call.h"
#include "mesh/kinds/object.h"

/* `kind` may be NULL for all. The list is sorted, and is in the arena. The caller still has to
 * apply `labelSelector` and the limits of the credential. */
struct object_list api_find_named(struct api_call *c, const struct kind *kind, struct arena *a);
