/* Decides what follows when the endpoint of an established call falls silent
 * (proxy/wire/silence.h). New calls avoid the endpoint at once. The call itself waits as TCP would,
 * unless its host is reported gone or its keep-alive probes allow less.
 *
 * Threads:   the worker's.
 */
#pragma once

#include "proxy/upstream/cluster.h"

struct io;

/* Do its neighbours or the server report the endpoint's host as lost, or has it left the cluster?
 * Only for an address that was an endpoint. */
bool gone_is_reported(const struct cluster_view *v, const struct addr *endpoint);
/* Is there an endpoint on another host that is not known to fail? */
bool gone_has_alternative(const struct cluster_view *v, const struct addr *endpoint,
                          int64_t now_ms);
/* Report a connection that has been silent for so long. Returns true if it is time to end it.
 * `endpoint` is NULL if the connection goes to an address that is none. */
bool gone_note_silence(struct cluster_view *v, const struct addr *endpoint, const struct io *io,
                       int64_t silent_ms, int64_t now_ms);
