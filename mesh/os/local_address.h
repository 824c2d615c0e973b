/* Which addresses this host has, as the kernel sees it now.
 *
 * Threads:   any. A call makes a few system calls and sends nothing.
 */
#pragma once

#include "mesh/base/addr.h"

/* The port is ignored. The answer does not depend on the sysctl ip_nonlocal_bind. */
bool local_address_exists(const struct addr *a);

/* Have the socket connect from an address that does not expire as the temporary ones of IPv6 do. */
void local_address_prefer_stable(int fd, const struct addr *to);

/* The stable source address, with port 0, of a connection to `to`. False if there is no route. */
bool local_address_towards(const struct addr *to, struct addr *out) MUST_USE;
