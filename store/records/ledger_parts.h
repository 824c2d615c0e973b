/* What the files of the ledger share; everybody else wants store/records/ledger.h.
 *
 * How it lies in the store:
 *
 *     /audit/N           a row of the audit log; /audit-head says how many and the hash of the last
 *     /audit-tail        the same of the last row that was removed
 *     /token/ID          a join token
 *     /spent/ID/PIN      who spent it, and when: makes the replay of a lost answer possible
 *     /machine/IDP/HASH  the host of a machine that an IdentityProvider has admitted
 *     /certs/HOST/N      the certificates of a host
 *     /eject/HOST        an ejection; /eject-pin/PIN refuses the key
 *     /eject/HOST.ULID   a revocation, in the form of an ejection
 *     /secret/ejections  seals what agents are told of them, and of their own host
 *     /restored          when the backup was made that this database came from, and when it was restored
 *
 * Flow:      ledger_audit.c, ledger_token.c, ledger_join.c (which spends tokens),
 *            ledger_certificate.c and ledger_ejection.c; all of them read and commit by ledger.c.
 * Ownership: what is read lives in the caller's arena.
 * Errors:    as in store/records/ledger.h; a row that cannot be read is ERR_IO.
 */
#pragma once

#include "store/records/ledger.h"
#include "store/records/row.h"
#include "store/store.h"

#define ROW_BYTES   (1u << 20)
#define LEDGER_SECRET "/secret/ejections"
#define HEX         (2 * HASH_BYTES)
#define SWEEP_BATCH 60u

/* ---- ledger.c ---- */

bool ledger_is_hash(struct str s); /* SHA-256 in hex */
/* *mod_seq 0 and *out NULL: there is none. `what` names the row in the error. */
int ledger_get_row(struct store *s, struct str key, const char *what, struct arena *a,
                   struct node **out, int64_t *mod_seq, struct err *err);
/* A text of somebody's choice, cut to what a row has room for; nothing if empty. */
void ledger_put_text(struct json_writer *w, const char *name, struct str text);
/* *seq 0: there is none. */
int ledger_get_host(struct store *s, struct str id, struct arena *a, struct registry_host *out,
                    int64_t *seq, struct err *err);
/* Commit, with the audit row (NULL: none) in the same transaction; `t` stays the caller's.
 * ERR_CONFLICT: somebody else was faster. */
int ledger_write_txn(struct store *s, struct store_txn *t, const struct ledger_audit *audit,
                     struct err *err);

/* ---- ledger_certificate.c ---- */

/* Add the certificates of another store that `s` lacks. */
int ledger_certificate_merge(struct store *s, struct store *from, struct err *err);
int ledger_certificate_move(struct store *s, struct str from, struct str to, struct err *err);

/* ---- ledger_ejection.c ---- */

struct str ledger_ejection_path(struct arena *a, struct str host);
struct str ledger_encode_ejection(const struct ledger_ejection *e, struct arena *a);
/* Find the field `offered` of an ejection or a removal that is made now. */
int ledger_find_offered(struct store *s, struct str host, struct arena *a, struct str *out,
                        struct err *err);
int ledger_ejections_under(struct store *s, struct str prefix, struct arena *a,
                           struct ledger_ejection **out, size_t *count, struct err *err);

/* ---- ledger_machine.c ---- */

struct str ledger_machine_of(const struct ledger_join *j, struct arena *a); /* for the host's row */
/* `x` is NULL if the admission is no longer known. */
void ledger_put_machine(struct store_txn *t, const struct registry_host *h,
                        const struct ledger_admission *x);
/* Find the host that the machine has with this key. Fails if it was ejected or has another key. */
int ledger_find_machine(struct store *s, const struct ledger_join *j, struct arena *a,
                        struct registry_host *out, bool *is_member, int64_t *seq, struct err *err);
/* ERR_LIMIT if there is no room for a further host. */
int ledger_check_group(struct store *s, const struct ledger_admission *x, struct arena *a,
                       struct err *err);
/* Copy the rows of the machines whose hosts `s` has, or has ejected. */
int ledger_machines_carry_over(struct store *s, struct store *before, struct err *err);

/* ---- ledger_revocation.c ---- */

/* Apply the stored revocations of a host to an older copy of its row. */
int ledger_apply_revocations(struct store *s, struct registry_host *h, struct arena *a,
                             bool *is_removed, struct err *err);

/* ---- ledger_token.c ---- */

struct str ledger_token_path(struct arena *a, struct str id);
struct str ledger_encode_token(const struct ledger_token *t, struct arena *a);
/* *mod_seq 0: there is none. */
int ledger_get_token(struct store *s, struct str id, struct arena *a, struct ledger_token *out,
                     int64_t *mod_seq, struct err *err);

/* Append the audit rows of `before` that continue the chain of `s`. Call it before anything else
 * writes a row there. */
int ledger_audit_carry_over(struct store *s, struct store *before, struct err *err);
