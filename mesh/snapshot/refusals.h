/* Whether the rules of a listener refuse anybody, and whether they must see each request. The port
 * of one that refuses callers is guarded.
 *
 * Threads:   pure.
 */
#pragma once

#include "mesh/snapshot/snapshot.h"

/* Must every request pass a RequestAuthentication, a RateLimit or an extension? Then no connection
 * that could carry a request may be relayed as bytes. */
bool listener_reads_requests(const struct listener *l);
/* Is there a caller whom the listener would not serve? */
bool listener_refuses_callers(const struct listener *l);
/* The same for any inbound port of the local service with this key. */
bool snapshot_refuses_callers(const struct snapshot *s, struct str service);
/* Is the captured port served without an AuthorizationPolicy? */
bool snapshot_admits_all_members(const struct snapshot *s, uint16_t port);
