/* The ports of this host at which guarded containers are published, or were when they stopped.
 *
 * A runtime publishes a port before it reports the container, by seconds when it starts itself.
 * So these ports are closed like those of services.d, also after a boot and without an agent.
 *
 * Flow:      a port that is published at all addresses is closed until the rules of its service
 *            refuse nobody, another container or a service has it, or a program of the host has
 *            listened there for half a minute. So is one at a single address, if the agent calls
 *            the container by a published port: docker-proxy may then call it, for anybody.
 * Storage:   CONTAINER_PORTS_FILE in the state folder.
 * Threads:   the control thread.
 * Limits:    LIMIT_SERVICES_PER_HOST; the oldest port is forgotten.
 */
#pragma once

#include "cmd/agent/capture/capture.h"

#define CONTAINER_PORTS_FILE "container-ports.json"

struct agent_state;
struct container_ports;
struct problems;

/* In a standalone agent the result is NULL, which the others accept. */
struct container_ports *container_ports_new(struct agent_state *a);
void container_ports_free(struct container_ports *p);
/* Returns true if the ports have changed. */
bool container_ports_refresh(struct container_ports *p);
/* Appends them to a list on the heap, and returns its new address. */
struct capture_inbound *container_ports_add(struct container_ports *p, struct capture_inbound *list,
                                            size_t *count);
/* Reports a port that leads to a guarded container and cannot be closed. */
void container_ports_problems(const struct container_ports *p, struct problems *out);
/* Does a service or the agent need this port, so that it is never closed for a container? It needs
 * a snapshot. */
bool container_port_has_other_use(const struct agent_state *a, uint16_t port);
