/* What a restore must not undo: ejections, revocations, and the use of join tokens.
 *
 * Flow:      backup.c has made the database of the backup, and the one before is still there, if it
 *            is not lost.
 * Errors:    for people.
 */
#pragma once

#include "mesh/base/err.h"

struct ledger_carried;

/* `before` is only read, and the caller has its store_lock; the copy that it takes for that is made
 * in `work`, and removed. One that is lost or damaged is passed over. `ca_dir` is NULL unless the
 * backup is a plain copy of a database: the authority of this machine is then kept, if it can be
 * read. */
int carry_over(const char *restored, const char *before, const char *work, const char *ca_dir,
               struct ledger_carried *out, bool *keeps_authority, struct err *err);
