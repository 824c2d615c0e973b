/* A policy as it is sent to a host that declares its label without a grant.
 *
 * The policy still applies there, but refuses whatever it needs a secret for: a key set with a
 * secret key verifies no token, and a module with settings cannot be loaded and fails closed. The
 * result is an ordinary document, so agents of every release and Envoy treat it alike.
 */
#pragma once

#include "mesh/kinds/object.h"

/* Return a copy in `a` that points into `o`, or NULL if the document holds no secret. */
const struct object *without_secrets(const struct object *o, struct arena *a);
