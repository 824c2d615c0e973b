/* This server's daily backups and its latest.backup, and the age of the mesh's last one.
 *
 * Flow:      each server with keep_backups makes its own, once a day and after a change of the
 *            authority (backup_folder.h), and replaces latest.backup after each change
 *            (latest_backup.h). One job runs at a time, so no file changes while it is copied.
 *            The audit rows of daily backups and of `weft backup` give the mesh's last one
 *            (store/records/backup_rows.h). latest.backup writes nothing to the store.
 * Errors:    a failure raises a problem, and is tried again.
 * Ownership: server_parts.c owns it. When the server stops, a daily backup or a copy runs on.
 * Threads:   the server's loop.
 */
#pragma once

#include "mesh/base/buf.h"
#include "mesh/base/err.h"

struct json_writer;
struct problems;
struct server_state;

struct daily_backup *daily_backup_new(struct server_state *s, struct err *err) MUST_USE;
void daily_backup_free(struct daily_backup *b); /* NULL is fine */

void daily_backup_write_status(const struct daily_backup *b, struct json_writer *w);
void daily_backup_problems(const struct daily_backup *b, struct problems *p);
void daily_backup_metrics(const struct daily_backup *b, struct buf *out);
