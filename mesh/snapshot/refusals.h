/* Whether the rules of a listener refuse anybody. The port of one that does is guarded.
 *
 * Threads:   pure.
 */
#pragma once

#include "mesh/snapshot/snapshot.h"

/* Is there a caller whom the listener would not serve? */
bool listener_refuses_callers(const struct listener *l);
/* The same for any inbound port of the local service with this key. */
bool snapshot_refuses_callers(const struct snapshot *s, struct str service);
/* Is the captured port served without an AuthorizationPolicy? */
bool snapshot_admits_all_members(const struct snapshot *s, uint16_t port);
