/* Who maintains a document, such as the repository that it comes from.
 *
 * The owner is an annotation, so it is part of the history and comes back with a rollback. A change
 * with an owner marks its documents, and may not take one from another owner unless it
 * `takes_over`. With `prunes`, it deletes the owner's documents that it does not list, within the
 * namespaces to which it is limited. A change without an owner leaves the marks as they are, and
 * may not bring a different one.
 */
#pragma once

#include "cmd/server/change/change.h"
#include "mesh/analysis/relations.h"

/* Mark the documents of the change, and add the deletions. */
void owner_settle(struct change *x, struct publish *p, struct findings *conflicts);
