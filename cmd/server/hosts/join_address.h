/* The address of a host that joins without naming one.
 *
 * It is the source of its connection, which behind NAT is the address that others can reach. A load
 * balancer puts its own address there, and then the host's local address is taken. The source is a
 * balancer's if the host did not dial the server's socket, and the source is either what it dialled
 * or a private address.
 *
 * Threads: any; the function is pure.
 */
#pragma once

#include "mesh/base/addr.h"

struct node;

/* `server` is the address that took the connection, or has family 0. `request` may have
 * "localAddress" and "dialled" (cmd/host/own_address.h). */
struct addr join_address(const struct addr *source, const struct addr *server,
                         const struct node *request);
