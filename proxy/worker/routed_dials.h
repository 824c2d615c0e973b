/* The addresses that programs of this host have dialled, and that a service has routed
 * (mesh/schema/by_address.h).
 *
 * Flow:      conn_host.c notes each such connection. The agent keeps an address routed when its
 *            instance is removed (cmd/agent/state/former_addresses.h).
 * Ownership: one table per proxy; texts are copied.
 * Threads:   any.
 * Limits:    ROUTED_DIALS_MAX, ROUTED_DIALS_KEEP_MS.
 * Units:     *_ms are of the wall clock.
 */
#pragma once

#include <pthread.h>

#include "mesh/base/addr.h"
#include "mesh/base/arena.h"
#include "mesh/base/map.h"

/* Limit (Hosts): Dialled addresses of a host that stay routed if their instance is removed.
 * If exceeded: The one that was dialled least recently is forgotten. */
#define ROUTED_DIALS_MAX 4096u
/* Limit (Hosts): Time after its last connection for which such an address stays routed.
 * If exceeded: Calls go to the address itself. */
#define ROUTED_DIALS_KEEP_MS (30 * 86400000ll)

struct routed_dial {
    struct addr at;
    struct str service; /* its key */
    uint16_t port;      /* of the service */
    int64_t last_ms;
};

struct routed_dials {
    pthread_mutex_t lock;
    struct map by_address; /* -> struct routed_dial * */
};

void routed_dials_init(struct routed_dials *t);
void routed_dials_done(struct routed_dials *t);
void routed_dials_note(struct routed_dials *t, const struct routed_dial *dial);
/* Forget those that have expired, and copy the others to the arena. Returns their number. */
size_t routed_dials_list(struct routed_dials *t, int64_t now_ms, struct arena *a,
                         struct routed_dial **out);
