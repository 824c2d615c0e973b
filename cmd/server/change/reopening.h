/* A rollback stops if it would undo a revision that took access away, and that may not be meant.
 *
 * A revision is meant if it is the only one since the restored revision: of the whole mesh, of the
 * namespaces that are restored, or of the document that is named. A Credential that is named is
 * always meant. A revert has its own check (revert.h).
 *
 * Flow:      a stage of a change. It judges the documents, and if any can give access, it reads the
 *            history to name the revisions and the commands that would work.
 * Limits:    REOPENING_REVISIONS.
 */
#pragma once

#include "cmd/server/change/change.h"

/* Limit (Documents): Revisions that a rollback examines to name those that took access away.
 * If exceeded: It stops all the same, and names only the documents. */
#define REOPENING_REVISIONS 200

/* As change_find_others, and add the documents in force as the former ones. */
void reopening_find_others(const struct change *x, struct access_others *out);
/* CHANGE_GOING: another step is needed. CHANGE_DONE: the change may go on. */
enum change_outcome reopening_step(struct change *x);
void reopening_end(struct change *x);
