/* A port stays its service's while the old program listens.
 *
 * The agent remembers whose each port is (port_owners.h), guarded or not. A port that services.d or
 * the documents no longer give to its service is closed whenever the present rules of that service
 * refuse somebody or are not known. After a rename, the rules of the new name count, and the last
 * verdict on the old one. A port is forgotten when
 *   - no program has listened there for some minutes, unless it has been guarded ever since a
 *     document stopped naming it;
 *   - services.d gives it to another service, or removes the service that has it; or
 *   - root releases it.
 *
 * Without guard_former_ports, only the guarded ports of documents are kept.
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
/* Gives up each port that the mesh has never served and whose new service the server refuses, and
 * makes that service tentative (added.h). After a lost grant it gives up none. `r` may be NULL. */
void retained_ports_follow_server(struct retained_ports *r);
/* Ends the connections that the agent still relays at retained ports, since no rules govern them.
 * Those at a former port stay, because the rules of their service do. */
void retained_ports_end_connections(struct retained_ports *r);
/* False: the port is in use, or is nobody's. `r` may be NULL, here and below. */
bool retained_ports_release(struct retained_ports *r, uint16_t port);
/* Looks for the programs at former ports. Returns true if one has gone for good, so that the next
 * plan will drop its port. */
bool retained_ports_lost_program(struct retained_ports *r);
void retained_ports_problems(const struct retained_ports *r, struct problems *p);
