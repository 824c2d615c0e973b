/* The certificate authority in the store: the row /ca holds its record (pki/ca.h).
 *
 * Flow:      any server may make a new record, because root.key may be a file on one of them. It is
 *            stored as key_row.h describes. Every server then loads it, and updates the folder.
 * Ownership: server.c owns the server's `ca`; rotation.c owns the follower.
 * Errors:    a record that cannot be loaded raises a problem, and the previous one stays in use.
 * Threads:   the server's loop. Commands use the first part on a stopped server.
 */
#pragma once

#include "cmd/server/peers/peers.h"

struct ca_protected;
struct ledger_audit;

#define AUTHORITY_ROW "/ca"

/* Append the record: that of the row or, if there is none or `s` is NULL, that of a folder of store
 * format 1 or 2. `record` is the buf of a secret of CA_RECORD_MAX bytes. */
int authority_row_read(struct store *s, const char *ca_dir, struct buf *record,
                       struct err *err) MUST_USE;
/* ERR_CONFLICT if the row is not `before`, which is empty for a new one. `audit` may be NULL. */
int authority_row_write(struct store *s, struct str before, struct str record,
                        const struct ledger_audit *audit, struct err *err) MUST_USE;
/* Give all keys of a state folder and its store another passphrase, also those for JWTs. On etcd
 * the new records wait in files until this server runs. */
int authority_row_protect(struct store *s, const char *state_dir, struct str from, struct str to,
                          struct ca_protected *done, struct err *err) MUST_USE;
/* Open the authority of a state folder, which is migrated if it is of store format 1 or 2. */
struct ca *authority_row_open(struct store *s, const char *state_dir, struct str passphrase,
                              struct err *err) MUST_USE;

/* ---- a running server ---- */

struct authority_follower;

/* `on_change` is called from the watcher when the server's `ca` has another record. */
struct authority_follower *authority_follower_new(struct server_state *s, void (*on_change)(void *),
                                                  void *arg, struct err *err) MUST_USE;
void authority_follower_free(struct authority_follower *f); /* NULL is fine */

/* Have the writer store a record that was made from the one in use, with its audit row. After
 * success it is in use here when `done` is called. */
struct peer_call *authority_hand_in(struct server_state *s, struct str record,
                                    const struct ledger_audit *audit, peer_done_fn *done,
                                    void *arg);
