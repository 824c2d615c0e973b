/* This server's daily backup, and the age of the mesh's last one.
 *
 * Flow:      each server with keep_backups makes its own, once a day and after a change of the
 *            authority (backup_folder.h). The audit rows of all backups, also those of
 *            `weft backup`, give the mesh's last one (store/records/backup_rows.h).
 * Errors:    a failure raises a problem, and is tried again.
 * Ownership: server_parts.c owns it. Work that is under way when the server stops runs on.
 * Threads:   the server's loop.
 */
#pragma once

#include "mesh/base/buf.h"
#include "mesh/base/err.h"

struct problems;
struct server_state;

struct daily_backup *daily_backup_new(struct server_state *s, struct err *err) MUST_USE;
void daily_backup_free(struct daily_backup *b); /* NULL is fine */

int64_t daily_backup_last_ms(const struct daily_backup *b); /* of any server; 0: none */
void daily_backup_problems(const struct daily_backup *b, struct problems *p);
void daily_backup_metrics(const struct daily_backup *b, struct buf *out);
