/* Connect by TCP to whichever address of a server responds first. Each attempt starts when the
 * previous one fails or after DIAL_NEXT_MS (RFC 8305), so an unreachable address costs no more than
 * that.
 *
 * Ownership: dial_start() returns a handle. The loop calls `done` exactly once, later, unless
 *            dial_cancel() comes first. The descriptor (non-blocking, close-on-exec) is then the
 *            caller's.
 * Errors:    that of the last address that failed. Only the system's timeout applies; callers set
 *            their own.
 */
#pragma once

#include "mesh/base/addr.h"
#include "mesh/base/err.h"

#define DIAL_ADDRS_MAX 16u
#define DIAL_NEXT_MS   250

struct dial;
struct loop;

/* err is NULL on success, and otherwise errno has the cause too. `to` is the address that answered,
 * or that failed last. */
typedef void dial_fn(void *arg, int fd, const struct addr *to, const struct err *err);

/* `mark`: SO_MARK, 0 for none. At most DIAL_ADDRS_MAX addresses count; there is at least one. */
struct dial *dial_start(struct loop *l, const struct addr *addrs, size_t count, uint32_t mark,
                        dial_fn *done, void *arg);
/* The same, only to see whether a program listens. `done` must close the descriptor at once, with
 * a function of half_open.h. */
struct dial *dial_half_open(struct loop *l, const struct addr *addrs, size_t count, uint32_t mark,
                            dial_fn *done, void *arg);
void dial_cancel(struct dial *d);
