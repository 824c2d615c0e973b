/* The file as a copy of a truth that lies elsewhere: what store/etcd needs of it beyond store.h.
 *
 * Flow:      replica_enter makes the file a copy, and replica_leave the truth again. A copy takes
 *            no commit by itself. An engine attaches, gets the calls of store_commit, store_barrier
 *            and store_resign, applies what has happened, and tells the store this server's role.
 * Ownership: a copy keeps two values for the engine: its source, which says what it is a copy of,
 *            and its position, which is stored with every transaction.
 * Errors:    as in store.h. replica_enter and replica_leave are on the disk when they return. What
 *            replica_apply has stored may be lost with the power, each transaction as a whole.
 * Threads:   the store's.
 */
#pragma once

#include "store/store.h"

struct map;

/* Embedded in the engine. The functions are those of store.h. */
struct store_engine {
    int (*commit)(struct store_engine *e, const struct store_txn *t, struct store_result *out,
                  struct err *err);
    void (*wait)(struct store_engine *e, struct store_wait *w); /* w->seq 0: a barrier */
    void (*resign)(struct store_engine *e, int64_t for_ms);
    bool (*take_turn)(struct store_engine *e, struct store_wait *w);
    void (*hold_turns)(struct store_engine *e);
    bool (*confirm)(struct store_engine *e, struct store_receipt *r);
    /* Make a row of the copy what the queue will make it. */
    void (*amend)(struct store_engine *e, struct arena *a, struct store_kv *kv);
    /* Add the keys with this prefix that the queue changes to a set. */
    void (*queued_keys)(struct store_engine *e, struct str prefix, struct map *out);
    void (*settle)(struct store_engine *e);
    uint64_t scope;  /* counts the calls of store_defer_begin */
    bool defers;     /* commits are queued now, and reads see them */
    bool is_reached; /* see store_set_reached */
    bool is_linked;  /* see store_set_linked */
};

/* The texts and the array stay the engine's. */
struct store_role {
    bool is_writer, is_stale;
    const char *id;
    const struct store_server *servers;
    size_t server_count;
};

/* Also replaces the source and the position of a file that is a copy already. */
int replica_enter(struct store *s, struct str source, struct str position, struct err *err);
int replica_leave(struct store *s, struct err *err);
/* ERR_MISSING if the file is not a copy. */
int replica_read(struct store *s, struct arena *a, struct str *source, struct str *position,
                 struct err *err);
/* The source of a database that is only read. Returns false if it is not a copy. */
bool replica_image_source(struct store_image *image, struct arena *a, struct str *source);

/* NULL detaches: a copy is then stale and no writer. */
void replica_attach(struct store *s, struct store_engine *engine);
void replica_set_role(struct store *s, const struct store_role *role);
void replica_tell_observers(struct store *s);

/* One transaction, or the difference that many have made. */
struct replica_change {
    struct store_event *events;
    size_t count;
    int64_t seq;
};

/* What a commit would answer and do, without doing it. The events live in the arena. */
int replica_plan(struct store *s, const struct store_txn *t, struct arena *a,
                 struct store_result *result, struct replica_change *out, struct err *err);
/* The watchers hear of it at replica_deliver. If the change skips seqs, the log begins anew. */
int replica_apply(struct store *s, const struct replica_change *change, const char *epoch,
                  struct str position, struct err *err);
void replica_deliver(struct store *s);
