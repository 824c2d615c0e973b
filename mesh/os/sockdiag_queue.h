/* The accept queue of a listening socket. sockdiag.h has the rules for ownership and errors. */
#pragma once

#include "mesh/base/addr.h"
#include "mesh/base/err.h"

struct sockdiag;

struct sockdiag_queue {
    uint32_t inode;   /* of the listener */
    uint32_t waiting; /* connections that its program has not accepted yet */
    uint32_t backlog; /* the kernel drops SYNs while more than this are waiting */
};

/* Read the queue of the listener that would get a connection to `at`, if that is an address of this
 * host. `from_port` selects among listeners with SO_REUSEPORT. One that is bound to an interface is
 * not found. This is one lookup in a hash table. Returns 1, 0 if there is no listener, or -1. */
int sockdiag_read_queue(struct sockdiag *d, const struct addr *at, uint16_t from_port,
                        struct sockdiag_queue *out, struct err *err) MUST_USE;
