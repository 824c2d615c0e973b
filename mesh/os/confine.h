/* Gives up capabilities and system calls for good. Child processes inherit both.
 *
 * Flow:      confine_drop() comes first, and confine_filter() last. The filter allows the calls of
 *            confine_calls.def. Others fail with ENOSYS, and never end the process. The first of
 *            them is logged and becomes a note of `weft status`, also if a child has made it.
 * Threads:   call these before any thread starts, because capabilities belong to a thread. The
 *            filter starts one thread, which sleeps until a call is refused.
 */
#pragma once

#include <linux/capability.h>

#include "mesh/base/err.h"

#define CONFINE_NETWORK (BIT(CAP_NET_ADMIN) | BIT(CAP_NET_RAW))
#define CONFINE_OF_UNIT (CONFINE_NETWORK | BIT(CAP_NET_BIND_SERVICE)) /* of the agent */
#define CONFINE_ALL     UINT64_MAX

/* A set of capabilities has BIT(CAP_...) for each. This returns the permitted ones. */
uint64_t confine_capabilities(void);
int confine_drop(uint64_t capabilities, struct err *err) MUST_USE;
/* Fail, with the reason, unless this process could drop CAP_NET_ADMIN and still mark its sockets.
 * It changes nothing. */
int confine_check_marks(struct err *err) MUST_USE;

enum confine_calls {
    CONFINE_OWN_CALLS,
    CONFINE_IPTABLES_CALLS, /* also the raw socket of iptables, and its modprobe */
};

/* Set no_new_privs, and install the filter. */
int confine_filter(enum confine_calls calls, struct err *err) MUST_USE;
