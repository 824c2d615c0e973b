/* The addresses at which other hosts can reach this one. Calls to each of them get mutual TLS.
 *
 * Flow:      the agent refreshes them periodically, and link.c registers them with the services.
 * Lost ones: an address stays listed for HOST_ADDRESS_KEPT_MS. A floating address must remain the
 *            mesh's until its new owner has registered it, or callers would use plaintext.
 * Threads:   the control thread.
 * Limits:    LIMIT_HOST_ADDRESSES.
 */
#pragma once

#include "mesh/base/addr.h"
#include "mesh/base/limits.h"

#define HOST_ADDRESS_KEPT_MS 20000

struct containers;

struct host_address {
    struct addr at; /* port 0 */
    int64_t seen_ms;
};

struct host_addresses {                             /* starts zeroed */
    struct host_address list[LIMIT_HOST_ADDRESSES]; /* sorted */
    size_t count;
    int64_t listed_ms; /* when the kernel's list was last current; 0: it has to be read */
};

/* Addresses of container bridges are left out. Those on lo count, for anycast and IPVS. */
void host_addresses_refresh(struct host_addresses *h, const struct containers *c, int64_t now_ms);
bool host_addresses_has(const struct host_addresses *h, const struct addr *at);
/* Reset the agent's connections from an address that the host has lost, on which calls would hang.
 * `mark` is that of its sockets, or 0 without capture. */
void host_addresses_reset_connections(const struct addr *lost, uint32_t mark);
/* In its place, if the network has not changed: notes that the addresses are still there. Returns
 * false if they have to be refreshed all the same. */
bool host_addresses_confirm(struct host_addresses *h, int64_t now_ms) MUST_USE;
