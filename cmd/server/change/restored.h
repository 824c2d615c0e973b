/* Which documents a rollback restores, and in which version.
 *
 * Certificates are renewed and passwords replaced by those who know nothing of rollbacks, and will
 * not do it again. So a Credential stays as it is if its former certificate has expired. It also
 * stays if it was renewed or has other users, unless the rollback names it or undoes only that.
 */
#pragma once

#include "cmd/server/change/change.h"

/* Reduce x->comparison to them. Fails if the only document that is asked for cannot be restored.
 * What a later revision has changed again goes to the conflicts of a revert. */
int restored_select(struct change *x, struct err *err) MUST_USE;
/* Is it among the documents that the rollback names, and that its author may change? */
bool restored_includes(const struct change *x, const struct revision_object *o);
/* The command that rolls back to the same revision, but only this document. */
struct str restored_command(const struct change *x, const struct revision_object *o);
