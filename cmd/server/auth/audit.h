/* Audit rows for requests that change nothing. A change writes its row in its own transaction.
 *
 * These functions say which requests repeat each other, and how many rows a caller can cause;
 * activity.h counts and writes them.
 *
 * Threads: the server's loop.
 */
#pragma once

#include "cmd/server/auth/role.h"

/* `detail` may be empty. Neither text may have a secret. */
void audit_refusal(const struct server_state *s, const struct serve_request *r, struct str verdict,
                   struct str detail);
/* The same for the token of a CI job; `job` is as in struct ledger_audit. */
void audit_job_refusal(const struct server_state *s, const struct serve_request *r,
                       struct str verdict, struct str detail, struct str job);
/* The response shows secrets of these documents. */
void audit_secret_read(const struct server_state *s, const struct serve_request *r,
                       struct str documents);
void audit_console_login(const struct server_state *s, const struct serve_request *r,
                         struct str detail);
/* Remember the time and source of a request with a valid operator's token. */
void audit_use(const struct server_state *s, const struct serve_request *r);
