/* Take back a revision that others have followed.
 *
 * A document is in conflict if a later revision has changed it again, or has made it the last ALLOW
 * policy of its workloads. An unconfirmed revision has no conflicts (unconfirmed.h).
 */
#pragma once

#include "cmd/server/change/change.h"

/* The pairs of x->comparison lead from the reverted revision. Keep those that can lead from the
 * head, and report the others. */
int revert_rebase(struct change *x, bool is_unconfirmed, struct err *err) MUST_USE;
