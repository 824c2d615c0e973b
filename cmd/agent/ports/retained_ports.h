/* Ports that keep their guard after the document that named them has gone.
 *
 * A WorkloadGroup, a Service or a Sidecar can add a port to a service of this host. The application
 * goes on listening there when the document is deleted or changed. So the agent remembers whose
 * each guarded port is. One that drops out of the configuration stays guarded, and serves nobody,
 * until
 *   - a document names it again,
 *   - the rules of its service are known and refuse nobody, or
 *   - root removes the service from services.d, or releases the port.
 *
 * With guard_former_ports, so does a port that services.d no longer gives to the service, but only
 * while a program listens there, which still has the service's pages, and for some minutes more.
 * That port is not opened by a rename, in the same edit or later, nor by a later removal.
 *
 * Flow:      agent_host.c passes every list of inbound ports through retained_ports_add.
 * Storage:   RETAINED_PORTS_FILE in the state folder; a standalone agent stores nothing.
 * Threads:   the control thread.
 */
#pragma once

#include "cmd/agent/capture/capture.h"

#define RETAINED_PORTS_FILE "port-owners.json"

struct agent_state;
struct problems;
struct retained_ports;

struct retained_ports *retained_ports_new(struct agent_state *a);
void retained_ports_free(struct retained_ports *r); /* NULL is fine */

/* Takes the result of inbound_ports_list, and returns it with the retained ports. */
struct capture_inbound *retained_ports_add(struct retained_ports *r, struct capture_inbound *ports,
                                           size_t *count);
/* Ends the connections that the agent still relays at retained ports, since no rules govern them.
 * Those at a former port stay, because the rules of their service do. */
void retained_ports_end_connections(struct retained_ports *r);
/* False: the port is not retained. `r` may be NULL, here and below. */
bool retained_ports_release(struct retained_ports *r, uint16_t port);
/* Has the program of a former port gone for good, so that the next plan will drop that port? */
bool retained_ports_lost_program(struct retained_ports *r);
void retained_ports_problems(const struct retained_ports *r, struct problems *p);
