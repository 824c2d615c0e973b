/* What the files of this folder share; everybody else wants storage.h.
 *
 * Flow: storage.c runs the engine and the moves. storage_status.c reports on them. store_key.c
 *       keeps store.key, and key_rotation.c replaces it. store_ports.c lists the ports that the
 *       store needs. storage_offline.c fills a copy for commands that run without a server.
 */
#pragma once

#include "cmd/server/peers/peers.h"
#include "cmd/server/storage/storage.h"
#include "store/etcd/etcd_store.h"

struct storage {
    struct server_state *server;
    struct etcd_store *etcd;      /* NULL: the file is the truth */
    struct member_checks *checks; /* NULL: the same */
    struct managed_etcd *managed; /* NULL unless weft runs etcd, or is about to */
    char *kept_link;              /* NULL, or what stands in for link_advertise */
    struct etcd_key key;
    struct task task;
    struct timer timer;
    struct store_observer observer;
    bool must_record_move; /* it has left etcd, and the store lacks the time of that */
    enum etcd_trouble logged_trouble;
    bool logged_as_writer;
    int looks_left; /* while the engine is held */
    size_t server_count;
    struct problem *no_cluster, *not_learned;

    /* From storage_link to storage_unlink. */
    struct clock_check *clock_check;
    struct key_rotation *rotation;
    struct store_ports *ports;
    bool was_removed; /* known afterwards */

    struct member_checks *trial; /* of the endpoints of a move, which begins after one round */
    int64_t trial_until_ms;      /* a member that weft has just started is awaited so long */
    struct etcd_move *move;
    struct arena move_arena;
    struct etcd_settings move_settings;
    storage_moved_fn *moved; /* NULL: the move is over */
    void *moved_arg;
};

/* ---- storage.c ---- */

const struct etcd_settings *storage_settings(const struct storage *st); /* NULL without etcd */
/* Store this key and use it. */
int storage_use_key(struct storage *st, const struct etcd_key *key, struct err *err);

/* ---- store_key.c ---- */

int store_key_read(const char *state_dir, struct etcd_key *out, struct err *err);
int store_key_write(const char *state_dir, const struct etcd_key *key, struct err *err);

/* ---- key_rotation.c ---- */

struct key_rotation *key_rotation_new(struct storage *st);
void key_rotation_free(struct key_rotation *r); /* NULL is fine */
void key_rotation_problems(const struct key_rotation *r, struct problems *p);

/* ---- store_ports.c ---- */

struct store_ports *store_ports_new(struct storage *st);
void store_ports_free(struct store_ports *p); /* NULL is fine */
/* Set `store_addresses` of the server's state, after a round of checks or a move. */
void store_ports_update(struct store_ports *p);
