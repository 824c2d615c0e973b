/* `weft login` by an IdentityProvider. */
#pragma once

#include "cmd/cli/call.h"
#include "cmd/cli/context.h"

/* Do the arguments ask for it, or for the renewal of such a login? */
bool login_provider_is_chosen(const struct args *a, struct arena *arena);
/* Get a credential. Returns -1 with the new context in *out, which has a name only if it renews
 * one; otherwise prints the error and returns an exit code. */
int login_provider_run(struct call *c, struct context *out);
