/* Guarded ports at addresses in a VRF.
 *
 * The rules of capture look an address up in the main tables, so they miss one in a VRF, and the
 * guard refuses its callers. With net.ipv4.tcp_l3mdev_accept the agent accepts connections in every
 * VRF, so further rules capture these. The agent then calls the application outside the VRF. One
 * that listens only inside cannot be reached, which is reported.
 *
 * Flow:      agent_loop.c refreshes them periodically. Without the module vrf that is one stat().
 * Threads:   the control thread.
 * Limits:    VRF_ADDRESSES_MAX; at further addresses, guarded ports stay refused.
 * Source:    Documentation/networking/vrf.rst of Linux.
 */
#pragma once

#include "cmd/agent/capture/capture.h"

/* Limit (Capture): Addresses of a host in VRFs.
 * If exceeded: Further ones are not recognized as such. */
#define VRF_ADDRESSES_MAX 256u

struct vrfs;

struct vrfs *vrfs_new(void);
void vrfs_free(struct vrfs *v); /* NULL is fine */

/* Read the addresses again, and report the guarded ports that cannot be served there. Returns true
 * if the plan has to change. */
bool vrfs_refresh(struct vrfs *v, bool has_network_changed);
/* Add the addresses to a plan that has its inbound ports. The plan borrows them. */
void vrfs_plan(struct vrfs *v, struct capture_plan *p);
