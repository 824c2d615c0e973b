/* The ports other than 22 on which this host's sshd listens. They are never captured, even if a
 * service registers them, so that the host stays reachable.
 *
 * A socket belongs to sshd if it is in the cgroup of its unit, or if a process named sshd has it
 * open; under systemd the agent cannot see other processes. Other SSH servers are not detected.
 *
 * Ownership: the agent owns it.
 * Threads:   the control thread.
 * Limits:    SSH_PORTS_MAX; further ports are not found.
 */
#pragma once

#include "mesh/base/base.h"
#include "mesh/schema/model.h"

/* Limit (Capture): Ports of sshd other than 22.
 * If exceeded: Further ones are not exempt from capture. */
#define SSH_PORTS_MAX 16u

struct ssh_ports;

struct ssh_ports *ssh_ports_new(void);
void ssh_ports_free(struct ssh_ports *s); /* NULL is an empty set, here and below */

/* Poll the ports, and return true if they have changed. This is cheap while the listeners stay the
 * same. */
bool ssh_ports_refresh(struct ssh_ports *s);
bool ssh_ports_has(const struct ssh_ports *s, uint16_t port);
size_t ssh_ports_list(const struct ssh_ports *s, uint16_t out[SSH_PORTS_MAX]);
/* Return true if sshd listens on the port of `s`. That port is never captured, so the service
 * cannot be offered. */
bool ssh_ports_conflict(const struct ssh_ports *p, const struct local_service *s);
