/* Take back a revision that others have followed.
 *
 * A document is in conflict if a later revision has changed it again. Unless it is told to open
 * access, a revert also stops if it can give access to workloads from which a later revision took
 * access away. The undo of an unconfirmed revision leaves such a document alone (unconfirmed.h).
 */
#pragma once

#include "cmd/server/change/change.h"

/* The pairs of x->comparison lead from the reverted revision. Keep those that can lead from the
 * head, and report the others. */
int revert_rebase(struct change *x, bool is_unconfirmed, struct err *err) MUST_USE;
