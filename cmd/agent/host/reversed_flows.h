/* Removes the entries of connection tracking that have the wrong direction and have outlived their
 * connection.
 *
 * Where the agent's rules turn tracking on, the kernel takes up each open connection by its next
 * packet, and takes the sender of that packet for the client. If it was the server, a later SYN
 * from the same local port is invalid until the entry expires, which may take minutes. Such a SYN
 * cannot be captured, so the rules drop it; its retransmission succeeds once the entry is gone.
 *
 * Flow:      the table is read at doubling intervals during the first minute. Tracking sees
 *            the end of a connection that lasts longer, and replaces or expires its entry.
 * Ownership: the agent owns it.
 * Threads:   the control thread. The table can be large, so it is read by offload.h.
 * Limits:    REVERSED_FLOWS_READ_MAX.
 */
#pragma once

#include "mesh/os/loop.h"

#define REVERSED_FLOWS_READ_MAX 65536u /* entries; a larger table is older than the agent */

struct reversed_flows;

struct reversed_flows *reversed_flows_new(struct loop *l);
void reversed_flows_free(struct reversed_flows *r); /* NULL is fine */

/* Begins to remove the entries of TCP connections at local ports. `ports` has a bit for each. */
void reversed_flows_forget_ports(const uint8_t ports[65536 / 8]);
