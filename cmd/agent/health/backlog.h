/* Notices that a program on this host listens but does not accept, as when it is stopped or hangs.
 *
 * A check that completed its connections would fill the backlog of such a program, and then fail.
 * A half-open one (mesh/os/half_open.h) fills nothing, so it reads the queue instead. If that does
 * not shrink for some checks, the program may also be busy. One check then completes its
 * connection. While that one waits, each further check counts as a connection behind it.
 *
 * Ownership: a check keeps a struct backlog between its probes. It starts zeroed.
 * Limits:    a program that nobody calls has an empty queue, and passes. The queue is not visible
 *            in another network namespace, behind SO_BINDTODEVICE or without sock_diag; the check
 *            then fails when callers have filled it.
 */
#pragma once

#include "mesh/base/addr.h"

struct backlog {
    uint32_t listener, waiting; /* inode and length of the last queue that was not empty */
    uint32_t stalled_checks;    /* since that queue has shrunk */
    struct addr from, to;       /* of the completed connection; family 0: none waits */
    uint64_t checks_behind;     /* since it was completed */
};

/* Close `fd`, a half-open connection to `to`. Returns false if the backlog counts as full. */
bool backlog_has_room(struct backlog *b, int fd, const struct addr *to);
