/* Distribution of ejections: agents refuse the keys of an ejected host at once, and after restarts.
 *
 * Flow:      each agent gets all ejections after its hello, and new ones as they happen. An agent
 *            returns those that the server lacks, as after a restore; the host is then ejected
 *            again. Revocations (store/records/ledger.h) travel in the same way. Every server sends
 *            what the store gets. The writer repeats what agents return, and lifts a revocation
 *            when the registry gives the right back.
 * Ownership: server.c owns it.
 * Safety:    a returned ejection counts only with this mesh's seal (mesh/catalog/ejection.h), whose
 *            secret is in the store.
 * Threads:   the server's loop.
 */
#pragma once

#include "mesh/base/err.h"
#include "mesh/base/str.h"

/* How long agents keep an ejection after the host's last certificate has expired. */
#define EJECTIONS_KEEP_MS (90ll * 24 * 3600 * 1000)

struct ejections;
struct gossip_zones;
struct server_state;

struct ejections *ejections_new(struct server_state *s, struct gossip_zones *zones,
                                struct err *err);
void ejections_free(struct ejections *e); /* NULL is fine */
