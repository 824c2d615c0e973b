/* The names that an unrestricted host may not take, although no host offers them.
 *
 * A name is reserved by a grant: that of a host, of a join token that can still be used, or of a
 * rule of an IdentityProvider. It is also reserved while a document trusts it. A name that a
 * document only addresses goes to the first host that offers it, but not on to another
 * (name_mentions.h). Nor does one that brings a label by which a document gives something
 * (label_holders.h).
 *
 * Flow:      the registry asks when a host wants a name that it neither holds nor was granted. The
 *            indexes are built then, so an answer does not depend on the size of the mesh.
 * Ownership: server_parts.c owns it.
 * Threads:   the server's loop.
 */
#pragma once

#include "cmd/server/state/state.h"

/* This needs the server's documents. */
struct reserved_names *reserved_names_new(struct server_state *s, struct err *err) MUST_USE;
void reserved_names_free(struct reserved_names *all); /* NULL is fine */
