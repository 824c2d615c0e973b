/* The netlink messages and socket options that the deputy passes to the kernel for the agent.
 *
 * Threads: pure.
 */
#pragma once

#include "cmd/agent/capture/capture.h"
#include "mesh/os/deputy.h"

/* `message` is aligned, and is to be sent by a netlink socket of this protocol. `own` has the
 * agent's marks, ports and virtual ranges. */
bool deputy_may_send(int protocol, struct str message, const struct capture_plan *own);
bool deputy_may_read(const struct deputy_option *o);
