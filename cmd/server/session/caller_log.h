/* Stores the callers that agents report (store/records/caller_rows.h), and expires them.
 *
 * Flow:      a call that the store does not have yet waits in memory, and goes to the writer in a
 *            batch. A batch that fails is sent again. What a server loses at its end, the agents
 *            report again in their next session.
 * Ownership: member_callers.c owns it.
 * Threads:   the server's loop.
 */
#pragma once

#include "cmd/server/state/state.h"

struct caller_log;

struct caller_log *caller_log_new(struct server_state *s);
void caller_log_free(struct caller_log *log);
void caller_log_add(struct caller_log *log, struct str pair, int64_t last_ms);
