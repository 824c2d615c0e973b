/* The bridges whose frames pass the IP hooks of netfilter (br_netfilter).
 *
 * On such a bridge the prerouting hook runs before the packet enters the IP layer, which then
 * discards the socket that TPROXY has chosen. So inbound connections from these bridges are
 * translated to the agent's inbound port instead.
 *
 * Threads:   any; reading waits for a netlink request.
 * Limits:    CAPTURE_BRIDGES_MAX. The guard refuses connections from further bridges.
 */
#pragma once

#include "cmd/agent/capture/capture.h"

struct bridges {
    char names[CAPTURE_BRIDGES_MAX][CAPTURE_BRIDGE_NAME];
    size_t count;
};

/* Which bridges have br_netfilter. It changes without an event. */
enum bridges_filter { BRIDGES_NONE, BRIDGES_EACH /* by a switch of its own */, BRIDGES_ALL };

enum bridges_filter bridges_read_filter(void);
/* Equal lists are equal in all their bytes. */
int bridges_find_filtered(struct bridges *out, struct err *err) MUST_USE;
