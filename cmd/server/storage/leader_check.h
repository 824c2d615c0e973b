/* Finds out whether this machine's member leads etcd but cannot commit, as with a wrong MTU.
 *
 * Such a leader's heartbeats are small and arrive, so etcd elects no other. It cannot hand over its
 * role either, since that needs a follower with its whole log. Only its end helps.
 *
 * Flow:      while the links to most other servers are silent, it asks the member for its role,
 *            sends a large write that changes nothing, and if that stalls, asks for the role again.
 *            A member that has lost its majority is no longer the leader by then. If the write
 *            succeeds, it is repeated through another member that answers, because a leader that
 *            receives no large packets still commits its own writes.
 * Ownership: the server's state and the member outlive it.
 * Threads:   the server's loop.
 */
#pragma once

struct leader_check;
struct own_member;
struct server_state;

/* `on_stuck` is called from the loop, and must not free the check. */
struct leader_check *leader_check_new(struct server_state *s, const struct own_member *own,
                                      void (*on_stuck)(void *arg), void *arg);
void leader_check_follow(struct leader_check *c, const char *endpoints); /* URL[,...]; copied */
void leader_check_free(struct leader_check *c);
