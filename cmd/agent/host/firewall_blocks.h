/* Finds calls that the firewall admits by address, and stops once they pass through the agent: it
 * refuses the agent's own connection, its answers to a container, or a container's first packet to
 * a virtual address. Also finds restrictions that calls through the agent escape.
 *
 * Flow:      conflicts_find calls it.
 * Threads:   any; it waits for netlink.
 */
#pragma once

#include "cmd/agent/host/conflicts.h"

struct buf;
struct ruleset;

/* Adds at most one problem, firewall-blocks-calls. */
void firewall_blocks_find(const struct ruleset *r, const struct conflict_query *q,
                          struct problems *out);
/* Appends where the first such rule is (ruleset_find_unapplied). False if there is none. */
bool firewall_find_unapplied(const struct ruleset *r, const struct conflict_query *q,
                             struct buf *where);
/* Each adds at most one note: on a rule that limits or inspects the connections to a registered
 * port, and on a network whose containers reach members only because the agent calls for them. */
void firewall_note_limits(const struct ruleset *r, const struct conflict_query *q,
                          struct problems *out);
void firewall_note_unmasqueraded(const struct ruleset *r, const struct conflict_query *q,
                                 struct problems *out);
/* Likewise, on a NAT rule that the calls of containers no longer meet. */
void firewall_note_redirects(const struct ruleset *r, const struct conflict_query *q,
                             struct problems *out);
