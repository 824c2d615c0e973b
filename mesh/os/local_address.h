/* Which addresses this host has, as the kernel sees it now.
 *
 * Threads:   any. A call makes a few system calls and sends nothing.
 */
#pragma once

#include "mesh/base/addr.h"

/* The port is ignored. The answer does not depend on the sysctl ip_nonlocal_bind. */
bool local_address_exists(const struct addr *a);

/* For one pass over many services, which mostly have the same address. It begins zeroed, and must
 * not outlive the pass, since the host's addresses can change. */
struct local_address_memo {
    struct addr found; /* the last one that exists */
};

/* The same answer, but the kernel is not asked again for the address that it confirmed last. */
bool local_address_recall(struct local_address_memo *m, const struct addr *a);

/* Have the socket connect from an address that does not expire as the temporary ones of IPv6 do. */
void local_address_prefer_stable(int fd, const struct addr *to);

/* The stable source address, with port 0, of a connection to `to`. False if there is no route. */
bool local_address_towards(const struct addr *to, struct addr *out) MUST_USE;
