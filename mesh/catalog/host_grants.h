/* To which namespaces the servers of a gateway give a host name.
 *
 * An entry of a server's `hosts` is a grant: "bank/bank.test" to one namespace, and "bank.test" to
 * all. Of the grants that cover a name, only the most specific count: an exact host before a
 * wildcard, a longer wildcard before a shorter one, and for one exact host a namespace before all.
 *
 * Flow:      mesh/compile/gateway.c collects the grants of a port, and the server those of a
 *            Gateway when it checks a VirtualService.
 * Ownership: it borrows the Gateways. Start with a zeroed struct; host_grants_done() frees it.
 * Threads:   pure, any.
 */
#pragma once

#include "mesh/base/arena.h"
#include "mesh/base/map.h"

struct gateway_server;
struct object;

struct host_grant {
    struct str ns; /* empty: all */
    struct str host;
    const struct host_grant *next; /* of the same host */
};

struct host_grants {
    struct arena arena;
    struct map by_host; /* in lower case -> struct host_grant * */
    bool names_namespaces;
};

/* Read an entry of `hosts`. The result points into it. */
struct host_grant host_grant_read(const struct object *gateway, struct str entry);
/* What the grant and a host of a VirtualService in `ns` have in common: the more specific of the
 * two, or empty. */
struct str host_grant_meet(const struct host_grant *g, struct str ns, struct str host);

void host_grants_add(struct host_grants *all, const struct object *gateway,
                     const struct gateway_server *server);
/* Add a server of another port, after those of this port. Only its grants to a namespace count, and
 * only for names that this port gives to other namespaces by a wildcard. */
void host_grants_add_other_port(struct host_grants *all, const struct object *gateway,
                                const struct gateway_server *server);
void host_grants_done(struct host_grants *all);
/* Return the first of the most specific grants that cover the host, or NULL. */
const struct host_grant *host_grants_find(const struct host_grants *all, struct str host);
/* Is `ns` given the host only by a wildcard, which another port has, or which is less specific than
 * another host of the gateway? `gateway` has the grants of all ports. */
bool host_grants_exceeds_wildcard(const struct host_grants *gateway, const struct host_grants *port,
                                  struct str ns, struct str host);
/* Return a grant that takes the host, which may be a wildcard, away from `ns`; or NULL. */
const struct host_grant *host_grants_rival(const struct host_grants *all, struct str ns,
                                           struct str host);
