/* The keys for the JWTs of services on a server: the row JWT_KEYS_ROW holds their record
 * (cmd/modules/workload/common/jwt_keys.h).
 *
 * Flow:      the first server with service_jwt_issuer makes a key. Every server follows the row,
 *            and sends the public keys to its agents at the welcome and after each change. Earlier
 *            releases leave the row alone, and their backups contain it.
 * Ownership: the signer is the module's state.
 * Errors:    a key that cannot be made or decrypted is a problem, and the server runs on.
 * Threads:   the server's loop.
 */
#pragma once

#include "cmd/modules/workload/common/jwt_keys.h"
#include "cmd/server/certs/key_row.h"

struct api;
struct jwt_signer;
struct service_jwt;

#define JWT_KEYS_ROW "/secret/jwt"

extern const struct key_row jwt_keys_row;

void *jwt_signer_new(struct api *api, struct err *err);
void jwt_signer_free(void *state);
struct jwt_signer *jwt_signer_of(const struct server_state *s);

/* Valid until the end of the turn. */
const struct jwt_keys *jwt_signer_keys(const struct jwt_signer *j);
/* ERR_CONFLICT without service_jwt_issuer, and ERR_IO without a key that this server can use. */
int jwt_signer_check(const struct jwt_signer *j, struct err *err) MUST_USE;
/* Append a token. Only after jwt_signer_check has passed in this turn. */
int jwt_signer_sign(const struct jwt_signer *j, const struct service_jwt *claims, struct buf *out,
                    struct err *err) MUST_USE;

/* Change the keys, and have the writer store them with the audit row. A thread makes the new
 * record, because generating a key can take seconds. `done` is called in a later turn, with NULL
 * if this server has the new keys. Returns NULL while another change is under way. */
struct jwt_change;
struct jwt_change *jwt_signer_change(struct jwt_signer *j, jwt_keys_change_fn *change,
                                     const struct ledger_audit *audit,
                                     void (*done)(void *arg, const struct err *err), void *arg,
                                     struct err *err) MUST_USE;
/* `done` will not be called. The change may still be stored. NULL is fine. */
void jwt_change_cancel(struct jwt_change *c);

/* For a restore: take the keys of the database `old`, of the same mesh, if they are newer.
 * Verifiers know those, and a key that was replaced must not sign again. */
int jwt_keys_carry_over(struct store *s, struct store *old, bool has_same_passphrase,
                        struct err *err) MUST_USE;
