/* Moving a store to an empty prefix of etcd, while it is in use.
 *
 * Flow:      the move claims the prefix and copies the rows in the background. Rows that change
 *            meanwhile are sent again. Then, in one turn, it sends the rest and makes the file a
 *            copy. Until then the file is the truth, and the prefix, without @last, is nobody's.
 *            From then on there is only the way forward: the engine puts @last, also after a
 *            restart. Of a store that is a copy already, it only checks that the settings lead to
 *            its mesh.
 * Ownership: the owner frees the move, also when it is done, but not from its callbacks.
 * Threads:   the store's.
 */
#pragma once

#include "store/etcd/etcd_key.h"
#include "store/etcd/etcd_settings.h"

struct etcd_move;
struct etcd_transport;
struct loop;

struct etcd_move_options {
    struct store *store;
    struct loop *loop;
    const struct etcd_transport *transport;
    struct etcd_settings settings; /* copied */
    struct etcd_key key;
    /* Called before the file becomes a copy: the key must be on the disk afterwards. */
    int (*keep_key)(void *arg, const struct etcd_key *key, struct err *err);
    /* Called once. Without an error the file is a copy, and the owner opens the engine at once. */
    void (*done)(void *arg, const struct err *err);
    void *arg;
    const char *id; /* of the server from then on; copied. NULL: a random one */
};

struct etcd_move *etcd_move_start(const struct etcd_move_options *o, struct err *err);
void etcd_move_free(struct etcd_move *m); /* NULL is fine */
