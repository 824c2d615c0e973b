/* Decides what follows when the endpoint of an established call falls silent
 * (proxy/wire/silence.h). New calls avoid the endpoint at once. The call itself waits as TCP would,
 * unless its host is reported gone or its keep-alive probes allow less.
 *
 * Threads:   the worker's.
 */
#pragma once

#include "proxy/upstream/cluster.h"

struct io;

/* True if its neighbours or the server report the endpoint's host as lost, or the endpoint has left
 * the cluster. Call only for an address that was an endpoint. */
bool gone_is_reported(const struct cluster_view *v, const struct addr *endpoint);
/* Is there an endpoint on another host that is not known to fail? */
bool gone_has_alternative(const struct cluster_view *v, const struct addr *endpoint,
                          int64_t now_ms);
/* Report a connection that has been silent for `silent_ms`. Returns true if it should now be
 * closed. `endpoint` is NULL if the destination is not an endpoint. */
bool gone_note_silence(struct cluster_view *v, const struct addr *endpoint, const struct io *io,
                       int64_t silent_ms, int64_t now_ms);
