/* The ports of this host to which documents send calls that have passed a policy: the
 * defaultEndpoint of a Sidecar, and a restricted site's backend at localhost. The editor of a
 * namespace can write neither.
 *
 * Flow:      inbound_ports.c closes them, so that nobody calls them past that policy.
 * Threads:   the control thread.
 */
#pragma once

#include "cmd/agent/state/state.h"

struct listener;

struct backend_port {
    uint16_t port;
    bool is_of_site;
    bool has_other_use; /* by a service, whose rules decide, or by the servers */
};

struct backend_ports {
    struct backend_port *items; /* the caller frees them */
    size_t count, room;
};

struct backend_ports backend_ports_list(const struct agent_state *a);
/* The port that closes as soon as the listener refuses some callers, or 0. */
uint16_t backend_ports_behind(const struct agent_state *a, const struct listener *l);
