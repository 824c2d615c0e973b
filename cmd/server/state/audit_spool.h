/* Rows that wait for the audit log in files of the state folder, NAME.audit, one row in each line.
 *
 * Flow:      a command that works without the server leaves its row here, as does a server that
 *            stops with unwritten rows. The server reads the files when it starts or is asked to,
 *            and removes each when its rows are stored (cmd/server/auth/activity.h).
 * Ownership: the writer acts as the owner of the state folder.
 */
#pragma once

#include "store/records/ledger.h"

int audit_spool_write(const char *state_dir, const struct ledger_audit *rows, size_t count,
                      struct err *err) MUST_USE;

/* The arguments are valid during the call. */
typedef void audit_spool_fn(void *arg, struct str path, const struct ledger_audit *rows,
                            size_t count);
/* Call `fn` for each file, the oldest first. One that cannot be read is skipped, and is the error.
 */
int audit_spool_read(const char *state_dir, audit_spool_fn *fn, void *arg,
                     struct err *err) MUST_USE;
