/* The services and accounts to which documents give something by their names.
 *
 * A name is *trusted* if whoever has it gains access: a policy admits it, or it is that of an
 * authorizer, collector or key set of the root namespace. A name is *addressed* if a route leads to
 * it, or a policy protects it.
 *
 * A pattern that a host matches with its own identity in the namespace "default" trusts no name,
 * since a name would add nothing.
 *
 * Flow:      reserved_names.c builds one for a revision, when it is first asked.
 * Ownership: it borrows nothing. A result lives as long as it does.
 * Threads:   one.
 */
#pragma once

#include "cmd/server/state/state.h"

struct name_mentions *name_mentions_new(const struct server_state *s);
void name_mentions_free(struct name_mentions *m); /* NULL is fine */

/* These return a document, as "KIND NAMESPACE/NAME", or an empty text. With `is_in_namespace`,
 * what is given to the whole namespace does not count. */
struct str name_mentions_trusting(const struct name_mentions *m, struct str ns, struct str name,
                                  bool is_in_namespace);
struct str name_mentions_addressing(const struct name_mentions *m, struct str ns, struct str name);
