/* What the server remembers, shaped like etcd: keys (bytes) with values (JSON text), one number per
 * transaction, compare-and-write, ordered watches. Reads always come from the server's own file
 * (store/sqlite). With one server that file is the truth. With several it is a copy of what etcd
 * holds (store/etcd), and only one of the servers, the writer, may commit.
 *
 * Flow:      cmd/server opens it; revision.c, registry.c and ledger.c keep their records in it.
 * Ownership: struct store is opened and closed by its owner. Results are copied into the caller's
 *            arena. A transaction copies the keys and values it is given.
 * Errors:    ERR_FULL: no room on the disk, nothing was changed. ERR_IO: the database could not be
 *            read or written, nothing was changed. ERR_INVALID: a transaction against the rules.
 *            ERR_LIMIT: over the bounds below. ERR_MISSING from store_watch_open: the seq asked for
 *            was compacted. ERR_UNSUPPORTED from store_open: written by a newer weft.
 *            ERR_NOT_WRITER: this server may not commit, nothing was changed. ERR_UNKNOWN: etcd did
 *            not answer; if the transaction takes effect after all, the watchers hear of it.
 *            What returned 0 is on the disk (fsync) and survives kill -9.
 * Threads:   one owner, the control thread. Callbacks run on it.
 * Limits:    STORE_TXN_OPS, STORE_TXN_BYTES (on every engine), STORE_LOG_KEEP.
 * Units:     *_ms milliseconds; seq counts transactions from 1.
 */
#pragma once

#include "mesh/base/arena.h"
#include "mesh/base/err.h"
#include "mesh/base/list.h"
#include "mesh/base/str.h"

/* etcd's defaults are 128 operations and 1.5 MiB; the rest is room for the guard and the seals. */
#define STORE_TXN_OPS   126u /* compares, and again operations, of one transaction */
#define STORE_TXN_BYTES ((1u << 20) * 5u / 4u) /* keys and values of one transaction: 1.25 MiB */
#define STORE_KEY_BYTES 1024u                  /* of a key */
#define STORE_LOG_KEEP  100   /* transactions that a late watcher can still replay */

/* How the text of ERR_UNKNOWN with CAUSE_NOT_COPIED begins. */
#define STORE_NOT_COPIED "the change is stored in etcd, so do not repeat it; but "

struct store;
struct store_watch;

/* Makes the database (file mode 0600), which must not exist. */
struct store *store_create(const char *path, struct err *err);
/* Opens it and migrates it, after an automatic copy beside it. Refuses a file that is missing,
 * empty, damaged, not weft's, from a newer weft, or open in another process. */
struct store *store_open(const char *path, struct err *err);
/* The database as it lies there, after a check of every page and index: it must exist and have this
 * program's schema, and nothing is made, migrated or repaired. For a look at a stopped server. */
struct store *store_open_whole(const char *path, struct err *err);
void store_close(struct store *s); /* NULL is fine */

int64_t store_seq(const struct store *s);       /* of the last transaction; 0 in an empty store */
int64_t store_compacted(const struct store *s); /* the log holds what is newer than this seq */
/* Names this history of the database: changes when a backup is restored, so that nobody takes its
 * lower numbers for old news. */
const char *store_epoch(const struct store *s);

/* ------------------------------------------------------------------ reading */

struct store_kv {
    struct str key, value;
    int64_t create_seq; /* transaction that made the key */
    int64_t mod_seq;    /* transaction that changed it last; 0: there is no such key */
    int64_t version;    /* changes since it was made, from 1 */
};

/* An absent key is not an error: out->mod_seq is 0. */
int store_get(struct store *s, struct str key, struct arena *a, struct store_kv *out,
              struct err *err);

struct store_range {
    struct str prefix;
    struct str after; /* only keys behind this one: the last key of the page before; may be empty */
    size_t limit;     /* 0: all */
    bool keys_only;   /* leave values empty */
    bool descending;  /* newest keys first; `after` then means before */
};

/* Keys in bytewise order. *more (may be NULL) says that the limit cut the answer. */
int store_list(struct store *s, const struct store_range *range, struct arena *a,
               struct store_kv **rows, size_t *count, bool *more, struct err *err);

/* ------------------------------------------------------------------ writing */

enum store_test { STORE_EXISTS, STORE_ABSENT, STORE_MOD_SEQ, STORE_VALUE };

struct store_compare {
    enum store_test test;
    struct str key, value; /* value: STORE_VALUE */
    int64_t mod_seq;       /* STORE_MOD_SEQ; 0 is true of an absent key */
};

enum store_op_kind { STORE_PUT, STORE_DELETE, STORE_DELETE_PREFIX };

struct store_op {
    enum store_op_kind kind;
    struct str key, value;
};

/* All compares must hold, then all operations happen, at one seq. As in etcd a key may be written
 * only once in a transaction. */
struct store_txn {
    struct arena arena;
    struct store_compare compares[STORE_TXN_OPS];
    struct store_op ops[STORE_TXN_OPS];
    size_t compare_count, op_count; /* beyond STORE_TXN_OPS: counted, and refused by store_commit */
    size_t bytes;
};

struct store_result {
    bool succeeded; /* the compares held */
    size_t failed;  /* if not: index of the first compare that did not hold */
    int64_t seq;    /* of this transaction; the current one if nothing changed */
};

void store_txn_init(struct store_txn *t);
void store_txn_done(struct store_txn *t);
void store_txn_clear(struct store_txn *t); /* empty, for use again */
void store_txn_if(struct store_txn *t, enum store_test test, struct str key); /* EXISTS or ABSENT */
void store_txn_if_seq(struct store_txn *t, struct str key, int64_t mod_seq);
void store_txn_if_value(struct store_txn *t, struct str key, struct str value);
void store_txn_put(struct store_txn *t, struct str key, struct str value);
void store_txn_delete(struct store_txn *t, struct str key); /* an absent key is fine */
void store_txn_delete_prefix(struct store_txn *t,
                             struct str prefix); /* one operation, as in etcd */

/* 0 with out->succeeded false if a compare did not hold: nothing was changed then. A transaction
 * that changes nothing (only deletes of absent keys) takes no seq. Watchers are called before this
 * returns, unless it was called from a watcher: then after that one returned. */
int store_commit(struct store *s, const struct store_txn *t, struct store_result *out,
                 struct err *err);

/* ----------------------------------------------------------------- watching */

struct store_event {
    bool deleted;
    struct str key, value; /* value is empty if deleted */
    int64_t seq;           /* of the transaction; mod_seq of a put */
    int64_t create_seq, version;
};

/* Called once per transaction that touched the prefix, in order of seq, none left out; on the
 * owner's thread, never nested. It may read, commit, open and close watches (its own too); events
 * are valid during the call only. */
typedef void store_watch_fn(void *arg, const struct store_event *events, size_t count, int64_t seq);

/* from_seq 0: what happens from now on. Otherwise first what happened at from_seq and later,
 * delivered before this returns (or, when called from a watcher, after that returns). ERR_MISSING
 * if part of it was compacted: list again, then watch from store_seq() + 1. */
struct store_watch *store_watch_open(struct store *s, struct str prefix, int64_t from_seq,
                                     store_watch_fn *fn, void *arg, struct err *err);
void store_watch_close(struct store_watch *w); /* NULL is fine; no call after this */

/* Forget the log up to and with `seq`, but not what a watch has still to hear of it. The store does
 * it by itself beyond STORE_LOG_KEEP. */
int store_compact(struct store *s, int64_t seq, struct err *err);
/* The same, and take former values out of files and memory. ERR_CONFLICT during a backup. */
int store_erase_past(struct store *s, int64_t seq, struct err *err);

/* ---------------------------------------------------------- several servers */

bool store_is_shared(const struct store *s); /* etcd holds the truth; false with one server */
/* Of a store that is not shared: no transaction after this one has come from etcd. */
int64_t store_alone_seq(const struct store *s);
/* May this server commit? Always with one server. A server that becomes the writer has first
 * heard, through its watchers, every transaction of the former writer. */
bool store_is_writer(const struct store *s);
/* The copy may lack acknowledged writes: no barrier has passed for 10 s, or none since the start.
 * Never with one server. */
bool store_is_stale(const struct store *s);

/* A server that holds a lease in etcd. */
struct store_server {
    const char *id;      /* constant for the life of its state folder */
    const char *name;    /* of its machine */
    const char *address; /* HOST:PORT at which other servers reach it */
    const char *version; /* of its program */
    int format;          /* the newest format of rows that it can read */
    int64_t since;       /* differs after each restart, and after each lost lease */
    bool is_self, is_writer;
    bool is_resting; /* it has resigned, and does not stand for election */
    bool is_alone; /* it has said that it has no link to another server; earlier releases do not */
    /* With is_self: another process holds the lease. It is the one before this, or a twin. */
    bool is_contested, is_twin;
};

/* The live servers as last seen, in order of id; none with one server. The array is valid until the
 * next commit or the end of the turn. */
size_t store_servers(const struct store *s, const struct store_server **out);
const struct store_server *store_writer(const struct store *s); /* one of them, or NULL */
const char *store_server_id(const struct store *s);             /* of this one; "" if not shared */

/* Give up the writer's role, if this server has it, and do not stand for election for `for_ms`.
 * Does nothing with one server. */
void store_resign(struct store *s, int64_t for_ms);
/* Say whether other servers reach this process at its address. Of two processes with one id, the
 * one that they reach gets the lease. */
void store_set_reached(struct store *s, bool is_reached);
/* Tell the other servers whether this one has a link to any of them. At first it has none. */
void store_set_linked(struct store *s, bool is_linked);

/* `fn` is called after a change of anything above, in a turn of its own: never from a commit or a
 * watcher. It may commit, and may remove its own observer. So a commit can fail with ERR_NOT_WRITER
 * before the observers have heard. Embedded in its owner. */
struct store_observer {
    struct list_node link;
    void (*fn)(struct store_observer *o);
};

void store_observe(struct store *s, struct store_observer *o, void (*fn)(struct store_observer *o));
void store_unobserve(struct store_observer *o); /* also of one that is all zero */

/* Somebody who waits for the copy. Embedded in its owner, all zero at first. `fn` is called once, in
 * a later turn, after the watchers. `is_current` is false if the wait was given up, which takes
 * STORE_WAIT_MS at most. */
struct store_wait;
typedef void store_wait_fn(struct store_wait *w, bool is_current);

struct store_wait {
    struct list_node link;
    store_wait_fn *fn;
    int64_t seq, round, deadline_ms; /* the engine's */
    bool defers;
};

/* Limit (Servers): Wait of a read for etcd.
 * If exceeded: The server answers from its own copy, with a warning. */
#define STORE_WAIT_MS 3000

/* Wait until the copy has every write that was acknowledged before this call. Returns true, and
 * never calls `fn`, if there is nothing to wait for: with one server, and on a stale one (ask
 * store_is_stale). All who wait share one read of etcd. */
bool store_barrier(struct store *s, struct store_wait *w, store_wait_fn *fn);
/* Wait until store_seq() is at least `seq`. Returns true, and never calls `fn`, if it is already,
 * and with one server. */
bool store_await(struct store *s, int64_t seq, struct store_wait *w, store_wait_fn *fn);
void store_wait_cancel(struct store_wait *w); /* harmless if it does not wait */

/* ----------------------------------------------------------- shared commits */

/* store_commit blocks for a round trip to etcd. Between store_defer_begin and store_defer_end, which
 * lie in one turn, it only queues the transaction, and many of them travel as one. Reads in between
 * see what is queued. All other reads and the watchers do not, until etcd has it. So the caller
 * tells nobody of the result before store_confirm, and takes into account that what the watchers
 * keep in memory lacks the queue. No prefix may be deleted, and store_settle not be called. With one
 * server these functions do nothing. */
void store_defer_begin(struct store *s);
void store_defer_end(struct store *s);
/* Block until the queue is empty: for code that decides on what it reads, and then commits at once.
 * The watchers may be called. */
void store_settle(struct store *s);
/* store_get that always sees the queue: for a row that the next commit continues. */
int store_get_latest(struct store *s, struct str key, struct arena *a, struct store_kv *out,
                     struct err *err);

/* Wait in line until the queue has room or, unless the caller `defers`, until it is empty. Those
 * who do not defer get a turn of the loop each. Returns true, and never calls `fn`, if there is
 * nothing to wait for. */
bool store_take_turn(struct store *s, bool defers, struct store_wait *w, store_wait_fn *fn);
/* Give nobody a turn until the queue is empty: after a deferred commit that changes what others
 * decide on in memory. */
void store_hold_turns(struct store *s);

/* Embedded in its owner, all zero at first. `fn` is called once, in a later turn, after the
 * watchers. `err` is NULL, or what store_commit would have returned. */
struct store_receipt {
    struct list_node link;
    void (*fn)(struct store_receipt *r, const struct err *err);
};

/* Wait until etcd has all that is queued now. Call it before store_defer_end. Returns true, and
 * never calls `fn`, if there is nothing to wait for. */
bool store_confirm(struct store *s, struct store_receipt *r,
                   void (*fn)(struct store_receipt *r, const struct err *err));
void store_receipt_cancel(struct store_receipt *r); /* harmless if it does not wait */

/* -------------------------------------------------------------- maintenance */

/* A consistent copy while running, mode 0600. `path` must not exist. */
int store_backup(struct store *s, const char *path, struct err *err);

/* One process at a time has a database open: who holds this lock keeps servers out. A descriptor to
 * close, or -1; ERR_CONFLICT while a server runs. */
int store_lock(const char *path, struct err *err);

/* A database that is only read: a backup, or what a server has or had open. All of it is checked
 * first. With `shared`, a server may be writing to it; else nothing in its folder is changed, and
 * what its log (-wal) holds is read all the same. */
struct store_image;
struct store_image *store_image_open(const char *path, bool shared, struct err *err);
struct store_image *store_image_open_locked(const char *path, struct err *err); /* the caller has its store_lock */
void store_image_close(struct store_image *image); /* NULL is fine */

struct str store_image_epoch(struct store_image *image, struct arena *a); /* empty if unreadable */
/* The value of a key; empty if it is absent or unreadable. */
struct str store_image_get(struct store_image *image, struct str key, struct arena *a);

/* A file that belongs to the database, and travels with it in a backup. */
struct store_file {
    struct str name, data;
};

/* A backup: the database as it was when the image was opened, and these files. Mode 0600; `path`
 * must not exist. No server opens it before store_restore made a database of it. */
int store_image_backup(struct store_image *image, const struct store_file *files, size_t count,
                       const char *path, struct err *err);
/* The files that were given to store_image_backup; none in a plain copy of a database. */
int store_image_files(struct store_image *image, struct arena *a, struct store_file **files,
                      size_t *count, struct err *err);
/* Makes the database `path`, which must not exist, with a new epoch. It does not use etcd. */
int store_restore(struct store_image *from, const char *path, struct err *err);

/* For tests: apply the transactions of `from` that `copy` lacks, one by one, as a server that follows
 * the writer does. The copy takes the epoch of `from`, and is no writer from then on. */
int store_follow(struct store *copy, struct store *from, struct err *err);
/* For tests: become or cease to be the writer, or stale. The observers are called. */
void store_set_role(struct store *s, bool is_writer, bool is_stale);
/* For tests: no more than this many bytes, as if the disk were full there. 0 lifts it. */
int store_limit_bytes(struct store *s, int64_t bytes, struct err *err);
