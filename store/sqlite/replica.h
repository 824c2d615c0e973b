/* The file as a copy of a truth that lies elsewhere: what store/etcd needs of it beyond store.h.
 *
 * Flow:      an engine attaches itself, and store_commit, store_barrier and store_resign go to it
 *            from then on. It tells the store this server's role.
 * Threads:   the store's.
 */
#pragma once

#include "store/store.h"

/* Embedded in the engine. The functions are those of store.h. */
struct store_engine {
    int (*commit)(struct store_engine *e, const struct store_txn *t, struct store_result *out,
                  struct err *err);
    bool (*wait)(struct store_engine *e, struct store_wait *w); /* w->seq 0: a barrier */
    void (*resign)(struct store_engine *e, int64_t for_ms);
};

/* The texts and the array stay the engine's. */
struct store_role {
    bool is_writer, is_stale;
    const char *id;
    const struct store_server *servers;
    size_t server_count;
};

void replica_tell_observers(struct store *s);
