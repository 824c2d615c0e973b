/* Applies the host's firewall to calls that the kernel shows it under another address, or in
 * another chain (proxy/worker/gate.h):
 *
 *   a call by name, from a program of the host     the output chains, with its user
 *   the same from a container to another host      the forward chains
 *   the same to a program of this host             the input chains
 *   the same to a container of this host           DOCKER-USER
 *   a call to a labelled container                 DOCKER-USER
 *   with iptables, a call to a published port      the forward chains
 *   with iptables, a call from a filtered bridge   the input chains, with the port that was called
 *
 * Flow:      the rules are read at the start and after each change (capture/ruleset.h). The proxy
 *            asks only about the kinds of call that some rule can refuse.
 * Errors:    if the rules cannot be read, the former ones stay, and that is a problem. So is a
 *            call whose verdict cannot be computed, which is refused.
 * Ownership: the agent owns it, and frees it after the proxy.
 * Threads:   the control thread. Workers ask under a mutex; an answer is kept for two seconds.
 *            Before a refusal, the worker reads the rules itself if they have changed and
 *            are short.
 */
#pragma once

#include "mesh/base/addr.h"

struct agent_state;
struct firewall_gate;
struct problems;

/* A port of this host that leads to a container. */
struct gate_port {
    uint16_t port;
    uint16_t published; /* the port of the host at which the runtime publishes it, or 0 */
    bool is_labelled;
    struct addr container;
};

/* NULL if firewall_checks is off. The others accept that. */
struct firewall_gate *firewall_gate_new(struct agent_state *a, bool has_containers);
void firewall_gate_free(struct firewall_gate *g);
void firewall_gate_problems(struct firewall_gate *g, struct problems *out);
/* Copies at most LIMIT_SERVICES_PER_HOST ports. */
void firewall_gate_set_ports(struct firewall_gate *g, bool has_containers,
                             const struct gate_port *ports, size_t count);
