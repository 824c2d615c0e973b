/* Which server an agent uses. Agents are told the addresses of all servers; a server that is cut
 * off sends its agents away; and one that has more than its share passes some on.
 *
 * Flow:      twice a second the server compares its status with that of the others (placement.h).
 *            With one server it only names its own addresses to each agent. A server that was
 *            removed stops its loop.
 * Ownership: server.c owns it.
 * Threads:   the server's loop.
 * Limits:    500 sessions a second are sent away, and 50 are passed on.
 */
#pragma once

#include "cmd/server/state/state.h"

struct steering_options {
    /* Open or close the port for agents. Closing it disconnects the hosts without one too. */
    int (*set_port)(void *arg, bool is_open, struct err *err);
    bool (*is_superseded)(void *arg); /* no agent may get this server's state */
    void *arg;
};

struct steering *steering_new(struct server_state *s, const struct steering_options *o);
void steering_free(struct steering *g); /* NULL is fine */
