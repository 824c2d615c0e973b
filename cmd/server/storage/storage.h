/* Where the server's truth is: in its own file, or in etcd.
 *
 * Flow:      storage_open starts the engine of a store that is a copy, and does nothing for any
 *            other. A move changes that while the server runs. The engine's troubles become
 *            problems and lines of the log; if the server cannot go on, the loop is stopped.
 * Ownership: server.c opens it right after the store, and closes it right before.
 * Threads:   the server's loop.
 */
#pragma once

#include "mesh/base/err.h"
#include "mesh/base/str.h"

#define STORAGE_KEY_FILE "store.key" /* in the state folder: seals what etcd holds */

/* Of the rows that this program writes. Raise it when an older server would misread them. */
#define STORAGE_FORMAT 1

/* A route of peers.h. It tries to connect to HOST:PORT[,...], and refuses with those that fail. */
#define STORAGE_TRY_PORTS "store.try-ports"

#define STORAGE_TWO_SERVERS                                                                        \
    "two servers survive no failure, because etcd needs both: add a third (weft token create "     \
    "--server)"

struct arena;
struct buf;
struct etcd_settings;
struct json_writer;
struct ledger_audit;
struct problems;
struct server_state;
struct storage;
struct store;

struct storage *storage_open(struct server_state *s, struct err *err);
void storage_close(struct storage *st); /* NULL is fine */
/* Once the peers exist, and before they go away. `st` may be NULL. */
void storage_link(struct storage *st);
void storage_unlink(struct storage *st);
/* Returns true if this server cannot go on. The reason is ERR_MISSING, for which its service
 * manager does not start it again. */
bool storage_has_ended(const struct storage *st, struct err *why);
/* etcd was set back, and another server has changes that this one lacks. */
bool storage_is_superseded(const struct storage *st);

/* For a server that joins: make store.key, whose contents `key` is, and weft.db in the folder, and
 * fill the database from etcd. It blocks, and leaves neither file behind if it fails. */
int storage_create_copy(const char *state_dir, const struct etcd_settings *settings, struct str key,
                        struct err *err);
/* For a recovery: bring the copy in the folder up to date from these endpoints. It blocks.
 * ERR_CONFLICT: etcd was set back, and a server other than `name` has changes that this lacks. */
int storage_catch_up(const char *state_dir, const char *name, const struct etcd_settings *settings,
                     struct err *err);
/* For a restore: etcd_find_live_server, with the contents of store.key. */
struct str storage_find_live_server(const struct etcd_settings *settings, struct str key,
                                    struct arena *a);
/* Has a server noted in etcd that it was set back? */
bool storage_is_set_back(const char *state_dir, const struct etcd_settings *settings,
                         struct arena *a);

/* Called once, from the loop. `err` is NULL on success. */
typedef void storage_moved_fn(void *arg, const struct err *err);

/* On a server that uses etcd already, this replaces its settings. One move at a time. */
int storage_move_to_etcd(struct storage *st, const struct etcd_settings *settings,
                         storage_moved_fn *done, void *arg, struct err *err);
/* Start a cluster of one member on this machine, and move to it. The store must not be shared. */
int storage_move_to_own_etcd(struct storage *st, storage_moved_fn *done, void *arg,
                             struct err *err);
int storage_move_to_sqlite(struct storage *st, struct err *err);
/* Raise the format of the rows to STORAGE_FORMAT. *before is what it was. */
int storage_upgrade(struct storage *st, const struct ledger_audit *audit, int *before,
                    struct err *err);

/* Replace store.key on all servers, and the authority of an etcd that weft runs. */
int storage_rotate_key(struct storage *st, const struct ledger_audit *audit, storage_moved_fn *done,
                       void *arg, struct err *err);
bool storage_is_rotating(const struct storage *st); /* a rotation is under way or unfinished */

bool storage_is_managed(const struct storage *st);        /* weft runs its etcd; `st` may be NULL */
struct str storage_oldest_etcd(const struct storage *st); /* a version; empty if none is known */
/* Fail if etcd needs the member of this server. `st` may be NULL. */
int storage_check_removal(const struct storage *st, struct str server_id, struct err *err);
/* Fail unless all servers run. The error says "so" and the `consequence`. */
int storage_check_all_live(struct store *store, const char *consequence, struct err *err);

/* Does the disk of the folder have so much free space? True if that is not known. */
bool storage_has_room(const char *dir, uint64_t bytes);

/* The members of an open object. */
void storage_write_status(struct storage *st, struct json_writer *w);
void storage_problems(struct storage *st, struct problems *p);
void storage_metrics(struct storage *st, struct buf *out);
