/* Failure detection by gossip among the hosts of a zone (`weft gossip enable`). The endpoints of a
 * dead host are used last within seconds, even while no server is up. Only the server deletes
 * endpoints.
 *
 * Flow:      module.c passes on the server's message with the zone's keys and some members. It is
 *            saved in gossip.json, so that a host that boots without a server finds the others. The
 *            proxy receives the list of dead hosts.
 * Ownership: it is the state of the module.
 * Threads:   the control thread.
 */
#pragma once

#include "mesh/base/buf.h"
#include "mesh/format/json_writer.h"

struct agent_state;
struct neighbours;
struct node;
struct problems;

/* Load the saved configuration. With the port 0, gossip is off on this host. */
struct neighbours *neighbours_new(struct agent_state *a, uint16_t port);
/* Stop without announcing a leave, so that a successor can continue. `n` may be NULL. */
void neighbours_free(struct neighbours *n);
void neighbours_leave(struct neighbours *n); /* announce that the host stops; `n` may be NULL */

void neighbours_handle(struct neighbours *n, const struct node *msg); /* the message "gossip" */
/* Send the message "gossip" with the dead hosts. The first one of a session also has the port and
 * the zone. */
void neighbours_report(const struct neighbours *n, bool is_first);

void neighbours_json(const struct neighbours *n, struct json_writer *w, const char *name);
void neighbours_problems(const struct neighbours *n, struct problems *p);
/* Write metrics in the text format of Prometheus, if gossip runs. */
void neighbours_metrics(const struct neighbours *n, struct buf *out);
