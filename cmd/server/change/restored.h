/* Which documents a rollback restores.
 *
 * Certificates are renewed by jobs that know nothing of rollbacks, and will not repeat the renewal.
 * So a Credential stays as it is if its former certificate has expired, or if it was renewed and
 * the rollback neither names it nor undoes only that renewal.
 */
#pragma once

#include "cmd/server/change/change.h"

/* Reduce x->comparison to them. Fails if the only document that is asked for cannot be restored. */
int restored_select(struct change *x, struct err *err) MUST_USE;
