/* Tells presence tracking (publish/presence.h) whether callers still reach the hosts that have no
 * session.
 *
 * Flow:      after each round, traffic.c passes the history.
 * Threads:   the server's loop.
 */
#pragma once

struct history;
struct server_state;

void reach_review(struct server_state *s, const struct history *h);
