/* What may be changed while a revision awaits confirmation.
 *
 * A later change could depend on what is about to be undone, so it is refused, unless it can take
 * access away. The undo then takes back only its own revision. A document that both have
 * changed stays as it is if the undo could give access there. So does one that could give access
 * to workloads from which the later change took it away (revert.h).
 */
#pragma once

#include "cmd/server/change/change.h"

struct access_others;

/* Refuse the change, by a conflict, unless it may be made now. Its results are known. */
void unconfirmed_check(struct change *x, bool changes);
/* Does the change take back all of the revision that awaits confirmation? */
bool unconfirmed_is_ended_by(const struct change *x);
/* `p` leads from the unconfirmed version of a document to the one before it, and the document has
 * become `present` since. Sets *out to what it is to become. Returns false if that keeps a part of
 * the unconfirmed change. */
bool unconfirmed_take_back(const struct access_others *others, const struct revision_pair *p,
                           struct str present, struct arena *a, struct str *out);
