/* Applies the host's firewall to calls that the kernel shows it under another address, or in
 * another chain (proxy/worker/gate.h):
 *
 *   a call by name, from a program of the host     output and postrouting, with its user
 *   the same from a container to another host      prerouting, forward and postrouting
 *   the same to a program of this host             prerouting and input
 *   the same to a container of this host           DOCKER-USER
 *   a call to a labelled container                 DOCKER-USER, and bans of its source
 *   with iptables, a call to a published port      the forward chains
 *   with iptables, a call from a filtered bridge   the input chains, with the port that was called
 *   a connection that another agent keeps          the chains that a new one would pass
 *
 * Flow:      the rules are read at the start and after each change (firewall_reader.h). The proxy
 *            asks only about the kinds of call that some rule can refuse.
 * Errors:    if the rules cannot be read, the former ones stay, and that is a problem. So is a
 *            call whose verdict cannot be computed, which is refused.
 * Ownership: the agent owns it, and frees it after the proxy.
 * Threads:   the control thread. An answer is kept for two seconds, under a mutex. A worker finds a
 *            new one without that, and first reads the rules itself if they have changed and are
 *            short.
 */
#pragma once

#include "cmd/agent/firewall/firewall_packet.h"

#define FIREWALL_GATE_USERS_MAX 1024u

struct agent_state;
struct bridges;
struct capture_plan;
struct firewall_facts;
struct firewall_gate;
struct problems;

/* NULL if firewall_checks is off. The others accept that. */
struct firewall_gate *firewall_gate_new(struct agent_state *a, const struct firewall_facts *facts);
void firewall_gate_free(struct firewall_gate *g);
/* `news` is a set of enum firewall_news. */
void firewall_gate_follow(struct firewall_gate *g, unsigned news);
/* Call it every few seconds. Returns true if a worker has seen other rules than those of the facts.
 */
bool firewall_gate_check(struct firewall_gate *g);
/* If a rule tests the user, appends the users of /etc/passwd to capture_plan.callers, so that a
 * caller is known even if it has closed its socket. Returns the new count. */
size_t firewall_gate_add_users(const struct firewall_gate *g, uint32_t *users, size_t count);
void firewall_gate_problems(struct firewall_gate *g, struct problems *out);
void firewall_gate_set_bridges(struct firewall_gate *g, const struct bridges *filtered);
/* Copies at most LIMIT_SERVICES_PER_HOST ports. */
void firewall_gate_set_ports(struct firewall_gate *g, const struct capture_plan *plan,
                             const struct gate_port *ports, size_t count);
