/* Keeps the audit log within keep_audit_rows of server.ini.
 *
 * Flow:      a job of the writer removes the oldest rows every minute, a few in each turn.
 * Ownership: server.c owns it.
 * Threads:   the server's loop.
 */
#pragma once

#include "cmd/server/state/state.h"

struct audit_trim;

struct audit_trim *audit_trim_new(struct server_state *s);
void audit_trim_free(struct audit_trim *t); /* NULL is fine */
