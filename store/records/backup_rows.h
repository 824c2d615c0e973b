/* When a server of the mesh last made a backup, and when one was last copied off its machine, at
 * /backup/ACTION.
 *
 * Flow:      the writer stores them with the rows of the audit log that have these actions.
 * Threads:   the server's loop.
 * Units:     *_ms wall clock milliseconds.
 */
#pragma once

#include "mesh/base/err.h"
#include "mesh/base/str.h"

#define BACKUP_MADE   "backup"
#define BACKUP_COPIED "backup.copy"

struct store;

/* Does nothing for other actions, or if a later time is stored that is not in the future. */
int backup_row_put(struct store *s, struct str action, int64_t at_ms, int64_t now_ms,
                   struct err *err) MUST_USE;
int64_t backup_row_get(struct store *s, const char *action); /* 0: never, or unreadable */
