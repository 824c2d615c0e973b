/* What the routes that create credentials share. */
#pragma once

#include "cmd/server/api/api.h"

/* Give the row an ID and a secret, store it, and respond with its token. The object and the message
 * of `audit` are filled in. After a failure nothing has been sent. */
int api_issue_operator(struct server_state *s, struct serve_request *r, struct operator_row *row,
                       struct ledger_audit *audit, struct arena *a, struct err *err) MUST_USE;
