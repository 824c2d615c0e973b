/* Which ports of this host are captured, guarded or closed (`inbound` of capture.h).
 *
 * An application that is called at another port than its own, as with `listen`, must not be
 * reachable past the agent. Its port is closed if the service would refuse any caller, and so is
 * that of a restricted site's backend at localhost. Where that is impossible, an application that
 * other hosts can reach is reported as a problem.
 *
 * Threads:   the control thread.
 */
#pragma once

#include "cmd/agent/capture/capture.h"

struct agent_state;
struct local_service;
struct problems;
struct ssh_ports;

/* The caller frees the list. Before the first configuration it has only held and closed ports. */
struct capture_inbound *inbound_ports_list(const struct agent_state *a, const struct ssh_ports *ssh,
                                           size_t *count);
/* Appends a closed port, unless the list has it or it must stay open. Returns the new count. */
size_t inbound_ports_close(const struct agent_state *a, uint16_t port,
                           struct capture_inbound *ports, size_t count);
void inbound_ports_problems(const struct agent_state *a, const struct ssh_ports *ssh,
                            struct problems *p);

/* What the rules of a service ask of a port that is not captured. */
enum capture_access inbound_access_of(const struct agent_state *a, const struct local_service *s);
/* The guard closes a port at all addresses, so it leaves alone excluded ones and the agent's own.
 */
bool inbound_port_must_stay_open(const struct agent_state *a, uint16_t port);
/* The port of this host at which the application of a service is called, or 0. */
uint16_t inbound_port_of(const struct local_service *s);

typedef void inbound_listener_fn(void *arg, const struct addr *at);

/* Reports each socket at which other hosts can reach an application. Returns false if the kernel
 * does not tell. Needs a snapshot. */
bool inbound_ports_find_listeners(const struct agent_state *a, inbound_listener_fn *found,
                                  void *arg);
/* Where other hosts can reach an application at this port; family 0: nowhere. Needs a snapshot. */
struct addr inbound_port_listener(const struct agent_state *a, uint16_t port);
