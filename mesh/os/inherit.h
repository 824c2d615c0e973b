/* Listening sockets that pass from one process to the next, so that queued connections and
 * datagrams are not lost.
 *
 * Flow:      the old process collects its listening sockets and sends copies over a Unix socket.
 *            The new one searches this list before it binds an address.
 * Ownership: the list owns its descriptors until the caller takes one.
 * Threads:   inherit_collect() may run while other threads open and close sockets; the rest is for
 *            one thread.
 */
#pragma once

#include "mesh/base/addr.h"
#include "mesh/base/base.h"

struct inherit {
    int *fds; /* -1: taken */
    size_t count;
};

/* Copies of all sockets of this process that listen, and of bound ones for datagrams that have no
 * peer. */
void inherit_collect(struct inherit *out);
void inherit_add(struct inherit *in, int fd); /* takes the descriptor */

/* A socket at exactly this address, by `type` (SOCK_STREAM, SOCK_DGRAM), or of this path ("@name"
 * in the abstract namespace); -1: there is none, or no more. `in` may be NULL. */
int inherit_take(struct inherit *in, int type, const struct addr *at);
int inherit_take_path(struct inherit *in, const char *path);

/* Drop the TCP listeners that would keep `at` from being bound: those at its port, if either
 * address is the wildcard. The old process still has them, so they get SO_REUSEPORT. If this
 * returns true, the socket for `at` needs that option too. */
bool inherit_release_overlapping(struct inherit *in, const struct addr *at);

void inherit_done(struct inherit *in); /* closes the remaining descriptors */
