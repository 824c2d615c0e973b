/* Guards the application of a service at the addresses of its container, and reports where the
 * host's firewall and the services of containers disagree.
 *
 * Flow:      a service is in a container if a label has made it, if its `address` is in a network
 *            of containers, or if a runtime or a NAT rule (published_ports.h) publishes its port
 *            to one. The runtimes are asked while a service is guarded.
 * Ownership: the agent owns it. It borrows `networks`.
 * Threads:   the control thread; calls wait for netlink requests.
 */
#pragma once

#include "cmd/agent/capture/capture.h"

struct agent_state;
struct container_guard;
struct containers;
struct firewall_facts;
struct gate_port;
struct local_service;
struct problems;
struct published_ports;

struct container_guard *container_guard_new(struct agent_state *a,
                                            const struct containers *networks,
                                            const struct firewall_facts *facts);

/* The others accept NULL, which stands for an agent without capture. */
void container_guard_free(struct container_guard *g);
/* Probes the registered ports. Returns true if one leads elsewhere than before. */
bool container_guard_refresh(struct container_guard *g);
/* Where NAT leads the registered ports, as last probed. */
const struct published_ports *container_guard_published(const struct container_guard *g);
/* Is the port published to a container by NAT in both families? */
bool container_guard_is_dual_stack(const struct container_guard *g, uint16_t port);
/* Is it published at the address at which other hosts call it? */
bool container_guard_is_forwarded(const struct container_guard *g, const struct local_service *s);
/* As container_ports_add(). */
struct capture_inbound *container_guard_add_ports(struct container_guard *g,
                                                  struct capture_inbound *list, size_t *count);
/* Adds the guards of containers and the aliases of all services (proxy/worker/aliases.h) to a plan
 * that has its networks, and gives the aliases to the proxy. The plan borrows the lists until the
 * next call. */
void container_guard_plan(struct container_guard *g, struct capture_plan *p);
/* `ports` has room for LIMIT_SERVICES_PER_HOST. Returns how many lead to containers. */
size_t container_guard_list_ports(const struct container_guard *g, struct gate_port *ports);
void container_guard_problems(struct container_guard *g, struct problems *p);
