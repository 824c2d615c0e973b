/* What credentials have created, directly or through credentials that they have created.
 *
 * Ownership: the lists live in the arena. The hosts are the registry's, and valid until the next
 *            commit.
 * Threads:   the server's loop.
 */
#pragma once

#include "cmd/server/state/state.h"
#include "store/records/ledger.h"
#include "store/records/operator_rows.h"

/* Only what still gives access is listed. */
struct created {
    struct operator_row *credentials;
    struct ledger_token *tokens;
    const struct registry_host **hosts; /* whose last join was by a token that is still stored */
    size_t credential_count, token_count, host_count;
};

/* Of the credentials that have this ID or name, whether these are valid or not. */
int created_find(const struct server_state *s, struct str id_or_name, struct arena *a,
                 struct created *out, struct err *err) MUST_USE;
/* Revoke the credentials and tokens, each with its own audit row. After a failure some are. */
int created_revoke(const struct server_state *s, const struct created *list,
                   const struct ledger_audit *cause, struct arena *a, struct err *err) MUST_USE;
