/* Finds the programs of this host that are connected to the servers of one user, by TCP or by a
 * Unix socket (sock_diag(7)).
 *
 * Errors:    what the kernel does not tell is left out. For Unix sockets it needs the module
 *            unix_diag and Linux 5.3.
 * Threads:   that of the struct sockdiag. The kernel walks through all connections.
 * Limits:    a fixed number of connections of each kind are followed to their clients.
 */
#pragma once

#include "mesh/os/sockdiag.h"

struct local_client {
    uint32_t uid;
    uint64_t cgroup_id; /* 0: unknown */
};

typedef void local_client_fn(const struct local_client *c, void *arg);

/* Report the client of each connection that `user` has accepted. */
void local_clients_list(struct sockdiag *d, uint32_t user, local_client_fn *each, void *arg);
