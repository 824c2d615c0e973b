/* Hosts that were ejected from the mesh. Their keys are refused here, even while no server is up.
 *
 * Flow:      link.c passes on the server's list, and the proxy refuses the keys and closes their
 *            connections. The list is saved, and loaded before anything is served. Ejections that a
 *            restored server lacks are reported to it. A record is deleted when it has ended, by
 *            the clocks of both this host and the server.
 * Storage:   ejected.json has a record in each line. New ones are added at its end, and replace
 *            earlier ones of the same id. It is written anew when half of it is obsolete.
 *            A damaged file makes the state folder outdated (state_file.h).
 * Ownership: the link owns it.
 * Threads:   the control thread.
 */
#pragma once

#include "mesh/base/buf.h"

/* Limit (Hosts): Ejected hosts and revoked identities that an agent refuses. An ejection counts
 * until 90 days after the host's last certificate expires, and a revocation until one day after.
 * If exceeded: The newest is enforced. It displaces the revocation whose certificates expire first,
 * or an ejection if there is no revocation. `weft status` reports it. */
#define REVOKED_HOSTS_MAX 500000u

struct agent_state;
struct json_writer;
struct revoked_hosts;
struct node;

/* Load the saved ejections and enforce them. Only tests pass another limit than the above. */
struct revoked_hosts *revoked_hosts_new(struct agent_state *a, size_t items_max);
void revoked_hosts_free(struct revoked_hosts *e); /* they stay in force; `e` may be NULL */
/* Start a session: describe the records in its hello, so that the server sends the difference. */
void revoked_hosts_write_hello(struct revoked_hosts *e, struct json_writer *w);
/* Handle the message "ejections". Returns true if `answer` is to be sent. */
bool revoked_hosts_handle(struct revoked_hosts *e, const struct node *msg, struct buf *answer);
/* Enforce the saved ejections before there is a link. */
void revoked_hosts_restore(struct agent_state *a);
