/* Room in the group of hosts that a rule's maxHosts limits.
 *
 * When a join would exceed maxHosts, remove the hosts that have been offline longest. If they were
 * only left out of the count, one token could admit any number of hosts by stopping each in turn.
 *
 * Threads: the writer's loop.
 */
#pragma once

#include "cmd/server/state/state.h"

/* Limit (Hosts): Absence of a host that has not announced a stop, while its provider's `maxHosts`
 * is reached. If exceeded: It is removed when another machine joins. */
#define HOST_GROUP_LOST_MS 120000

struct ledger_join;

/* Remove as many hosts that are gone as this join needs, those that are away longest first. Returns
 * false if that makes no room; nothing is removed if too few are gone. */
bool host_group_make_room(struct server_state *s, const struct ledger_join *join, struct arena *a);
