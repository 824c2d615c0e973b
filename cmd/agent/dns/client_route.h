/* Forwards the query of a container by the route that its own packets would take.
 *
 * A routing rule can send a network of containers through a VPN. The agent's own queries do not
 * match that rule, so they would leave outside the tunnel.
 *
 * Threads:   any. A call makes up to three netlink requests, and sends nothing.
 */
#pragma once

#include "mesh/base/addr.h"

/* Binds a socket that is not connected yet, if `client` is routed to `server` by another way than
 * this host is. Returns false if that fails, and the query must not be sent. */
bool client_route_follow(int fd, uint32_t mark, const struct addr *client,
                         const struct addr *server) MUST_USE;
