/* What all parts of the server read.
 *
 * Flow:      api/ and hosts/ change the store; publish/ follows the store and builds the catalog;
 *            session/ sends each host its view of the catalog.
 * Ownership: server.c fills it in and frees what it points to. A part that is not named here is
 *            passed to the parts that use it.
 * Threads:   one loop. TLS handshakes run on crypto helpers.
 */
#pragma once

#include "cmd/server/state/jobs.h"
#include "cmd/server/state/settings.h"
#include "cmd/server/state/stats.h"
#include "mesh/base/list.h"
#include "mesh/base/map.h"
#include "mesh/format/node.h"
#include "mesh/os/loop.h"
#include "mesh/schema/model.h"

#define SERVER_MODULES_MAX 16u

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
    struct map agentless; /* by id: the connected hosts whose proxy a module configures */
    struct jobs jobs;
    void *modules[SERVER_MODULES_MAX]; /* their states, in the order of the table (module.h) */
    /* The parts that nearly all others use. They are opaque to the folders below their own. */
    struct throttle *throttle;
    struct activity *activity;
    struct key_holders *key_holders;
    struct presences *presences;
    struct publish *publish;
    struct sessions *sessions;
    struct peers *peers;
    int64_t lost_revocation_ms; /* of the last one that hosts attest and the store lacks; 0: none */
    int64_t unverified_ms;      /* of a start after which hosts are still awaited; 0: none */
    bool holds_rules;           /* as hold_is_on, for the parts below session/ */
};

static inline bool agentless_is_connected(const struct server_state *s, struct str host_id)
{
    return map_get(&s->agentless, host_id) != NULL;
}
