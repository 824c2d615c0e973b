/* Finds rules of the firewall that apply differently to calls through the agent, such as limits
 * and NAT. Each kind gives a note on its first rule.
 *
 * Flow:      conflicts_find calls it.
 * Threads:   any; it waits for netlink.
 */
#pragma once

#include "cmd/agent/firewall/conflicts.h"

#define FIREWALL_UNAPPLIED_REMEDY                                                                  \
    "restrict them with an AuthorizationPolicy, or with a plain rule that refuses"

struct ruleset;

void firewall_notes_find(const struct ruleset *r, const struct conflict_query *q,
                         struct problems *out);
