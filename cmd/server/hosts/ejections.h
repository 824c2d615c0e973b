/* Distribution of ejections: agents refuse the keys of an ejected host at once, and after restarts.
 *
 * Flow:      after its hello, an agent gets the ejections that it lacks, and then new ones as they
 *            happen. It returns those that the server lacks, as after a restore; the host is then
 *            ejected again. Revocations (store/records/ledger.h) travel in the same way. Every
 *            server sends what the store gets. The writer repeats what agents return, lifts a
 *            revocation when the registry gives the right back, and deletes those that have ended.
 * Ownership: server.c owns it.
 * Safety:    a returned ejection counts only with this mesh's seal (mesh/catalog/ejection.h), whose
 *            secret is in the store.
 * Threads:   the server's loop.
 */
#pragma once

#include "mesh/base/err.h"
#include "mesh/base/str.h"

/* Limit (Hosts): Revocations that a server keeps after their certificates have expired, for up to
 * 90 days, so that a removed host can still be ejected. Those of hosts that joined by a provider or
 * with `--remove-after` are not kept.
 * If exceeded: The oldest are deleted. */
#define EJECTIONS_ENDED_MAX 2000u

struct ejections;
struct ledger_ejection;
struct registry_host;
struct server_state;

struct ejections *ejections_new(struct server_state *s, struct err *err);
void ejections_free(struct ejections *e); /* NULL is fine */

/* May the host have a valid certificate that the store has lost? A return to a snapshot looks like
 * a restart or a jump of the clock, so each of these counts, like a restore. */
bool ejections_may_lack_certificates(struct ejections *e, const struct registry_host *h);

/* When every certificate has expired that a record may cover, also one that the ledger has lost. */
int64_t ejections_end_of(const struct server_state *s, const struct ledger_ejection *row);
