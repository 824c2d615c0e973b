/* Copies the audit log to the server's log, which is the journal under systemd: log_audit of
 * server.ini.
 *
 * Flow:      it follows the store, so each server logs the rows of all. The file audit.position in
 *            the state folder has the number of the last row that was logged. After a restart the
 *            rows since then follow; after a crash those of the last seconds come twice.
 * Errors:    they raise a problem, and it tries again.
 * Threads:   the server's loop.
 * Limits:    200 rows a second, which is below the journal's default rate limit.
 */
#pragma once

#include "cmd/server/state/state.h"

struct audit_stream *audit_stream_new(struct server_state *s, struct err *err) MUST_USE;
void audit_stream_free(struct audit_stream *x); /* NULL is fine */
