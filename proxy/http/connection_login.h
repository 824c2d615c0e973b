/* Logins by which a server may authenticate a whole connection: NTLM, Negotiate and Kerberos.
 *
 * Flow:      from a client's first such request to a cluster, all its requests to that cluster use
 *            connections that no other client gets. Each agent on the way sees the login and does
 *            the same. Requests are routed and judged as any others, so those to other clusters
 *            use the shared pools.
 * Balancing: the client stays at its endpoint while that serves. Only a request that begins a new
 *            login may be balanced again, so that a client that sends a ticket with each request
 *            also reaches an instance that has returned. The answer to a challenge goes to the same
 *            connection even if the endpoint has been withdrawn since.
 * Ownership: the client's. Its connections to endpoints close with it.
 * Threads:   the worker's.
 * Source:    RFC 4559 section 6.
 */
#pragma once

#include "mesh/base/addr.h"
#include "mesh/base/str.h"

/* Limit (Proxy): Time for which a client's further logins with NTLM, Negotiate or Kerberos stay at
 * the instance that was chosen for it. If exceeded: The next login is balanced. */
#define CONNECTION_LOGIN_STAYS_MS 1000

struct exchange;
struct client;

struct connection_login {
    struct addr endpoint;
    int64_t chosen_ms, answered_ms;
    uint64_t turn;       /* greater for a later use */
    unsigned challenges; /* in a row */
};

/* The client's login at this cluster, or NULL. */
const struct connection_login *connection_login_find(const struct client *c, struct str cluster);
/* Must the request go to the endpoint of this login? */
bool connection_login_binds(const struct connection_login *l, const struct exchange *x);
/* Does the request answer a challenge of this login, which may be NULL? */
bool connection_login_continues(const struct connection_login *l, const struct exchange *x);
/* Returns true if the request, which goes to `endpoint`, needs a connection of its client's own. */
bool connection_login_note_request(struct exchange *x, const struct addr *endpoint);
void connection_login_note_response(struct exchange *x, unsigned status);
/* Has the application just challenged this client? A drain or a deploy waits for the answer. */
bool connection_login_is_awaited(const struct client *c, int64_t now_ms);
void connection_login_end(struct client *c); /* when any client closes */
