/* The labels that have been granted to each service, as texts of the form "KEY=VALUE".
 *
 * Flow:      cmd/server/publish/label_grants.c decides what is written and what it means.
 * Ownership: rows live in the arena of the call.
 * Threads:   the server's loop.
 */
#pragma once

#include "mesh/base/arena.h"
#include "mesh/base/err.h"
#include "mesh/base/str.h"

#define LABEL_ROWS_PREFIX  "/labels/"          /* and NAMESPACE/SERVICE */
#define LABEL_RESERVATIONS "/labels-reserved/" /* and KEY=VALUE */

/* Limit (Hosts): Labels granted to a service. Hosts can take half of them without a grant.
 * If exceeded: 413. */
#define LABEL_ROW_MAX 512u
/* Limit (Hosts): Labels that join tokens grant to a service.
 * If exceeded: Further ones are not granted. */
#define LABEL_TOKEN_MAX 64u /* those of tokens; their reservations fit into one transaction */

struct ledger_audit;
struct store;
struct store_txn;

/* A label that a service has in one role does not count in the other. That of a token counts in
 * both, but only on hosts that were granted the service by name. That of a namespace counts only
 * for the documents there. */
enum label_role {
    LABEL_OF_SERVICE,
    LABEL_OF_GATEWAY,
    LABEL_OF_TOKEN,
    LABEL_OF_NAMESPACE,
    LABEL_ROLES
};

struct label_list {
    struct str *items;
    size_t count;
};

struct label_row {
    struct str ns, service;
    struct label_list roles[LABEL_ROLES];
    struct label_list revoked; /* the last LABEL_ROW_MAX that were not granted again */
    int64_t changed_ms;        /* by an administrator; wall clock */
};

bool label_list_has(const struct label_list *l, struct str label);
/* Both return whether the list changed. */
bool label_list_add(struct label_list *l, struct str label, struct arena *a);
bool label_list_remove(struct label_list *l, struct str label);

/* These keep `revoked` up to date. label_row_revoke() returns whether the row had the label. */
void label_row_grant(struct label_row *row, enum label_role role, struct str label,
                     struct arena *a);
bool label_row_revoke(struct label_row *row, struct str label, struct arena *a);

/* A service without a row has empty lists, also after a failure. */
int label_row_get(struct store *s, struct str ns, struct str service, struct arena *a,
                  struct label_row *out, struct err *err);
/* Without `ns`, those of all namespaces. */
int label_row_list(struct store *s, struct str ns, struct arena *a, struct label_row **rows,
                   size_t *count, struct err *err);
/* Fail with ERR_LIMIT beyond these limits. */
int label_row_check(const struct label_row *row, struct err *err);
/* `audit` is NULL unless an administrator makes the change. The labels of tokens become reserved.
 */
int label_row_put(struct store *s, const struct label_row *row, const struct ledger_audit *audit,
                  struct err *err);

/* A label that a token has carried is reserved for good, in the whole mesh. After a failure, *out
 * is true. */
int label_is_reserved(struct store *s, struct str label, bool *out, struct err *err);

/* Repeat in a restored database the revocations, and the grants by tokens, that `before` has had
 * since `backup_ms`. Adds the number of labels that it revokes to *revoked. */
int label_rows_carry_over(struct store *s, struct store *before, int64_t backup_ms,
                          const struct ledger_audit *audit, size_t *revoked, struct err *err);
void label_row_delete(struct store_txn *t, struct str ns, struct str service);

/* The mark says that the labels registered under a release without these rows were adopted. */
int label_rows_are_adopted(struct store *s, bool *out, struct err *err);
int label_rows_mark_adopted(struct store *s, struct err *err);
