/* Hosts that their neighbours report as dead (gossip_zones.h). A report alone changes nothing: the
 * server probes the host's agent.
 *
 *     The agent responds        The neighbours are told that it is alive; a firewall may part them.
 *     No TCP acknowledgement    Its endpoints become the last resort in the whole mesh at once.
 *     An acknowledgement only   The same after SUSPECTS_HANG_MS, because the agent hangs.
 *
 * Ownership: gossip_zones.c owns it.
 * Threads:   the server's loop.
 */
#pragma once

#include "mesh/base/str.h"

#define SUSPECTS_WAIT_MS 1500  /* for the acknowledgement */
#define SUSPECTS_HANG_MS 10000 /* for the response, after an acknowledgement */

struct gossip_zones;
struct server_state;
struct suspects;

struct suspects *suspects_new(struct server_state *s, struct gossip_zones *zones);
void suspects_free(struct suspects *all); /* NULL is fine */
/* Does nothing if the host is being probed, or has no session. */
void suspects_probe(struct suspects *all, struct str host_id);
/* The agent of the host has sent a gossip message. */
void suspects_responded(struct suspects *all, struct str host_id);
