/* An edit on this host does not take an instance from under its policies.
 *
 * The agent remembers each instance with what restricts it (port_policies.h), because it no longer
 * gets the policies of a name once that has gone. An instance serves nobody while
 *   - its new name, namespace, labels or protocol lack a restriction of the former ones; or
 *   - it is new at its port, and a policy restricts only its former port, the port of its service
 *     or that of another instance on this host.
 * That ends when the policies cover it, when the edit is undone, or when root releases the port.
 * With the same name, namespace and `app`, it also ends when the missed document is deleted.
 * A reload that would cause the second case is refused, since the policies are known by then.
 *
 * A new name counts as a rename if it takes the port or the file of a service that goes in the same
 * edit. Names and labels are followed only for the services of files.
 *
 * Flow:      agent_commit.c compiles what moves_judge returns, and then calls moves_commit.
 * Storage:   moves.json in the state folder; a standalone agent stores nothing.
 * Threads:   the control thread.
 */
#pragma once

#include "cmd/agent/state/state.h"

struct problems;
struct resources;

struct moves *moves_new(struct agent_state *a);
void moves_free(struct moves *m); /* NULL is fine */

/* Keep the selectors (selectors.h) that belong to the catalog of the next moves_judge. */
void moves_take_selectors(struct moves *m, const struct resources *r);
/* Refuse services.d if a service would leave a port that a policy in force names. */
int moves_check(const struct moves *m, const struct local_set *next, struct err *err) MUST_USE;
/* Return the agent's `self`, in which the instances that must serve nobody lack their rules. The
 * result is valid until the next call. */
const struct self *moves_judge(struct moves *m, const struct catalog *c);
/* The result of the last moves_judge is in force. */
void moves_commit(struct moves *m);

bool moves_is_closed(const struct moves *m, const struct local_service *s);
/* Let the instances at a port serve under their present policies. False: none is closed. */
bool moves_release(struct moves *m, uint16_t port);
void moves_problems(const struct moves *m, struct problems *p);
