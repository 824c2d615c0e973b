/* `weft login` by an IdentityProvider. */
#pragma once

#include "cmd/cli/command.h"

/* Returns an exit code, or -1 if the arguments ask for no such login. */
int login_provider_run(const struct args *a);
