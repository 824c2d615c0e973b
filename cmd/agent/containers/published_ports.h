/* The registered ports of this host that NAT leads to containers.
 *
 * Flow:      each is probed in both families (translation.h). A port whose rule is lost, as while
 *            Docker or a firewall restarts, stays listed until a container starts or stops.
 * Ownership: a struct published_ports starts zeroed, and holds nothing on the heap.
 * Threads:   the control thread; a refresh waits for netlink requests.
 */
#pragma once

#include "mesh/base/addr.h"
#include "mesh/base/limits.h"

struct agent_state;
struct containers;

struct published_port {
    struct addr to;
    uint16_t port; /* of the service */
    bool is_lost;  /* NAT no longer leads there */
};

struct published_ports {
    struct published_port items[2 * LIMIT_SERVICES_PER_HOST]; /* one for each family */
    size_t count;
    uint64_t links; /* containers_links() at the last refresh */
};

/* Returns true if they have changed. */
bool published_ports_refresh(struct published_ports *p, const struct agent_state *a,
                             const struct containers *networks);
/* In how many families does NAT lead the port to a container now? */
size_t published_ports_families(const struct published_ports *p, uint16_t port);
