/* A row of the store that holds keys under the authority's passphrase.
 *
 * Flow:      any server may make a new value. It hands that to the writer, which stores it if the
 *            row is still the one that it was made from. A watcher then reports it on every server,
 *            and erases the former value from the database's files.
 *            A stopped server on etcd cannot store a new passphrase. That value waits in a file,
 *            is used from the next start, and is handed in then.
 * Ownership: a follower belongs to the part that uses the row.
 * Errors:    ERR_CONFLICT if the row was changed in the meantime.
 * Threads:   the server's loop. Commands use the first part on a stopped server.
 */
#pragma once

#include "cmd/server/peers/peers.h"

struct ledger_audit;

/* Constant. */
struct key_row {
    const char *name;         /* in the store */
    const char *waiting_file; /* in the state folder */
    const char *route;        /* between servers */
    const char *object;       /* for the audit log and for messages, which put "the" before it */
    const char *command;      /* that shows its state */
    /* Append the value with another passphrase, as ca_protect_record does. */
    int (*protect)(struct str value, struct str from, struct str to, struct buf *out,
                   size_t *changed, struct err *err);
};

/* Append the value, if there is one. `value` is the buf of a secret. */
int key_row_read(const struct key_row *row, struct store *s, struct buf *value,
                 struct err *err) MUST_USE;
/* `before` is empty for a new row. `audit` may be NULL. */
int key_row_write(const struct key_row *row, struct store *s, struct str before, struct str value,
                  const struct ledger_audit *audit, struct err *err) MUST_USE;
/* Replace *value, which is the stored one, by the one that waits, if there is one. */
int key_row_latest(const struct key_row *row, const char *state_dir, struct arena *a,
                   struct str *value, struct err *err) MUST_USE;
/* Give the keys in `stored` another passphrase, and add their number to *changed. */
int key_row_protect(const struct key_row *row, struct store *s, const char *state_dir,
                    struct str stored, struct str from, struct str to, size_t *changed,
                    struct err *err) MUST_USE;

/* ---- a running server ---- */

struct key_row_follower;

/* `on_value` is called from the watcher. */
struct key_row_follower *key_row_follower_new(const struct key_row *row, struct server_state *s,
                                              void (*on_value)(void *arg, struct str value),
                                              void *arg, struct err *err) MUST_USE;
void key_row_follower_free(struct key_row_follower *f); /* NULL is fine */
/* Erase all former values soon, in case the server has stopped before it did. */
void key_row_erase_past(struct key_row_follower *f);

/* Have the writer store a value, with its audit row. After success this server's watcher has
 * reported it when `done` is called. */
struct peer_call *key_row_hand_in(const struct key_row *row, struct server_state *s,
                                  struct str before, struct str value,
                                  const struct ledger_audit *audit, peer_done_fn *done, void *arg);
