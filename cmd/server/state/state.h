/* What all parts of the server read.
 *
 * Flow:      api/ and hosts/ change the store; publish/ follows the store and builds the catalog;
 *            session/ and envoy/ send each host its view of the catalog.
 * Ownership: server.c fills it in and frees what it points to. A part that is not named here is
 *            passed to the parts that use it.
 * Threads:   one loop. TLS handshakes run on crypto helpers.
 */
#pragma once

#include "cmd/server/state/jobs.h"
#include "cmd/server/state/settings.h"
#include "cmd/server/state/stats.h"
#include "mesh/base/list.h"
#include "mesh/format/node.h"
#include "mesh/os/loop.h"
#include "mesh/schema/model.h"

/* Events of a host that concern its Envoy, if it has one. Each function may be NULL. */
struct host_hooks {
    void (*on_evicted)(void *arg, struct str host_id, const char *why);
    void (*on_regranted)(void *arg, struct str host_id);
    void (*on_certified)(void *arg, struct str host_id, int64_t not_after_ms);
    void (*on_hold)(void *arg);  /* the hold or the start has begun or ended (session/hold.h) */
    void (*on_stamp)(void *arg); /* an agreement or a revocation changes the stamp */
    bool (*has_envoy)(void *arg, struct str host_id);
    /* Is an Envoy about to get this publication? `late` gets the name of a host that lacks it. */
    bool (*awaits_envoy)(void *arg, uint64_t publication, struct str *late);
    void *arg;
};

struct server_state {
    struct loop *loop;
    struct server_settings settings;
    char name[256]; /* of this machine */
    const char *config_dir;
    struct store *store;
    struct revisions *revisions;
    struct registry *registry;
    struct ca *ca;
    bool has_ca_passphrase;
    struct creds *creds;        /* the server's own certificate */
    struct str store_addresses; /* IP:PORT[,...] that the store needs; storage/ owns it */
    bool knows_store_addresses;
    struct control_stats stats;
    struct host_hooks host_hooks;
    struct jobs jobs;
    /* The parts that nearly all others use. They are opaque to the folders below their own. */
    struct throttle *throttle;
    struct activity *activity;
    struct key_holders *key_holders;
    struct presences *presences;
    struct providers *providers;
    struct publish *publish;
    struct sessions *sessions;
    struct peers *peers;
    int64_t lost_revocation_ms; /* of the last one that hosts attest and the store lacks; 0: none */
    int64_t unverified_ms;      /* of a start after which hosts are still awaited; 0: none */
    bool holds_rules;           /* as hold_is_on, for the parts below session/ */
};
