/* The two ports of a service that a container's label has made.
 *
 * Callers dial a port of the host that the agent has chosen, and that differs for each container.
 * Documents name the container's own port, which the registration carries as a label.
 *
 * A scheduler likewise gives each task another port. Documents name the task's service port.
 */
#pragma once

#include "mesh/schema/model.h"

#define CONTAINER_PORT_LABEL "weft/container-port"
/* The first of LIMIT_SERVICES_PER_HOST ports at which the agent listens for containers. */
#define CONTAINER_PORT_FIRST 15100u
/* The service port of a task whose own port is DYNAMIC_PORT_FIRST or higher. */
#define NAMED_PORT_LABEL   "weft/named-port"
#define DYNAMIC_PORT_FIRST 20000u

/* The container's own port; 0: these are not the labels of a container's service. */
uint16_t container_port_of(const struct labels *labels);
/* Is `port` one that the agent has chosen for this workload? */
bool container_port_is_chosen(const struct labels *labels, uint16_t port);
/* The number by which documents name that port of the workload. */
uint16_t container_port_named(const struct labels *labels, uint16_t port);
