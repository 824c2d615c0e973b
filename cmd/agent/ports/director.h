/* This host as a director of IPVS, which keepalived and ldirectord set up.
 *
 * IPVS takes a packet after capture has, so the agent gets only the connections for which this host
 * is the real server. Two things remain to be done:
 * - IPVS would balance the agent's own connection to the application once more. The rules send that
 *   to another address of this host (`detours` of capture.h).
 * - Members use mutual TLS at the addresses of members. While a real server is not one, the
 *   director does not register the virtual address.
 *
 * Flow:      the agent refreshes it with the addresses of the host, every few seconds.
 * Threads:   the control thread.
 * Limits:    DIRECTOR_SERVICES_MAX, of those at the ports of this host's services.
 */
#pragma once

#include "cmd/agent/capture/capture.h"

/* Limit (Capture): Virtual services of IPVS at registered ports.
 * If exceeded: The agent does not know further ones. */
#define DIRECTOR_SERVICES_MAX 256u

struct agent_state;
struct host_addresses;
struct problem;

/* A real server of a virtual TCP service. Port 0 stands for all ports. */
struct director_route {
    struct addr service; /* family 0: the service is selected by a mark */
    struct addr server;  /* family 0: the row only says that the service exists */
};

/* Reads the next row of /proc/net/ip_vs. `row` starts zeroed and is kept between calls. */
bool director_next_route(struct str *table, struct director_route *row);

struct director { /* starts zeroed */
    struct capture_detour detours[DIRECTOR_SERVICES_MAX];
    size_t detour_count;
    struct addr mixed[DIRECTOR_SERVICES_MAX]; /* services with a real server that is no member */
    size_t mixed_count;
    struct problem *problem;
};

/* Returns true if the detours have changed. */
bool director_refresh(struct director *d, const struct agent_state *a,
                      const struct host_addresses *own);
bool director_withholds(const struct director *d, const struct addr *address);
void director_done(struct director *d);
