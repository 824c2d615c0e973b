/* The names that an unrestricted host may not take, although no host offers them yet.
 *
 * In a mesh that signs JWTs, a name can have a role at a verifier before its service first runs. So
 * every grant reserves its name: that of a host, of a join token that can still be used, and of a
 * rule of an IdentityProvider.
 *
 * Threads: the server's loop.
 */
#pragma once

#include "cmd/server/state/state.h"

/* Have the registry ask about each free name. This needs the server's documents. */
void reserved_names_install(struct server_state *s);
