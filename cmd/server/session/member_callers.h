/* Who calls services by mutual TLS, as the agents of these services report it: what policies have
 * to allow.
 *
 * Flow:      session.c takes the reports; weft policy suggest asks for them.
 * Ownership: server.c owns it. The reports are in memory; caller_log.h also stores them.
 * Threads:   the server's one.
 */
#pragma once

#include "cmd/server/session/elsewhere.h"
#include "cmd/server/state/state.h"
#include "mesh/format/json_writer.h"

struct member_callers;

struct member_callers *member_callers_new(struct server_state *s);
void member_callers_free(struct member_callers *m); /* NULL is fine */
/* Write what this server knows as an array, for `elsewhere` on another. */
void member_callers_export(const struct member_callers *m, struct json_writer *w, const char *name);
/* Append, as the elements of a JSON list, every service with its callers and with those of its
 * hosts that have not reported. */
int member_callers_list(const struct member_callers *m, const struct elsewhere *elsewhere,
                        struct arena *a, struct json_writer *w, struct err *err) MUST_USE;
