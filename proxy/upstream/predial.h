/* Connects to a host of the mesh before the caller's own connect() returns, so that a call by
 * address is refused, or times out, as it would without the mesh.
 *
 * Flow:      capture holds the caller's SYN in a packet queue. The first worker connects to the
 *            destination. If that succeeds, the SYN goes on to the listener, and the tunnel takes
 *            the socket, so the destination sees one connection. If it is refused, the SYN gets the
 *            agent's mark, for which a rule sends a reset.
 * Entries:   the same goes for any address at the port of a ServiceEntry, if entry_port.h agrees.
 * Aliases:   a guarded container is tried in the same way until it has accepted once
 *            (proxy/worker/aliases.h). That connection is closed unused.
 * Routed:    a call that is served as one to a service's name may go elsewhere, and is let pass.
 * Fallback:  without a queue, or beyond LIMIT_PREDIALS, the caller is accepted first, and reset
 *            if the connection fails. No policy depends on this module.
 * Restart:   only one process can own the queue. A new process retries until the old one has
 *            released it.
 * Threads:   the first worker's, but for predial_take and predial_discard.
 */
#pragma once

#include "proxy/worker/worker.h"

/* The connected socket for this caller's connection to `to`, or -1. */
int predial_take(struct worker *w, const struct addr *from, const struct addr *to);
/* Closes that socket, if there is one. */
void predial_discard(struct worker *w, const struct addr *from, const struct addr *to);

/* A connection that has failed, and that the caller will not open. */
struct predial_failure {
    struct addr from, to;
    int error; /* errno */
    int64_t started_ms;
};

/* It is called before the caller learns of the failure, while the worker has a snapshot. */
typedef void predial_failure_fn(struct worker *w, const struct predial_failure *f);

/* Worker events. */
void predial_init(struct worker *w, predial_failure_fn *on_failure);
void predial_apply(struct worker *w);
void predial_stop(struct worker *w);
void predial_done(struct worker *w);
