/* Finds calls that the firewall admits by address, and stops once they pass through the agent: it
 * refuses the agent's own connection, its answers to a container, or a container's first packet to
 * a virtual address; or it forwards a registered port.
 *
 * Flow:      conflicts_find calls it.
 * Threads:   any; it waits for netlink.
 */
#pragma once

#include "cmd/agent/firewall/conflicts.h"

struct ruleset;

/* Adds at most one problem, firewall-blocks-calls. */
void firewall_blocks_find(const struct ruleset *r, const struct conflict_query *q,
                          struct problems *out);
/* May a container call this member of another host by its address? */
bool firewall_admits_container(const struct ruleset *r, const struct addr *from,
                               const struct addr *member);
