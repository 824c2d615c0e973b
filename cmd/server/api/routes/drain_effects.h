/* What only a server can say about taking instances out of use: the routes that need them.
 * Results are in the arena of the call. */
#pragma once

#include "cmd/server/api/call/api_call.h"
#include "mesh/catalog/route_needs.h"

/* Like route_needs_find(), but routes have the names of the documents that were applied. */
struct route_needs drain_effects_needs(struct api_call *c, const struct instance_choice *choice);

/* Return a list of sentences. */
struct node *drain_effects_on_routes(struct api_call *c, const struct instance_choice *choice);
