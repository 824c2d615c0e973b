/* Accounts for the connections that never reach the agent: those that the kernel's guard refuses,
 * and those that it would refuse or capture if their service were guarded.
 *
 * Flow:      the guard logs each SYN that it refuses, and the answers from aliases that are not
 *            guarded (proxy/worker/aliases.h). The first worker reads that log.
 *              refused             is recorded and counted like a refusal of the proxy, and is
 *                                  shown by `weft status`
 *              would be refused    is a plaintext caller, a call for dry runs, and a match of a
 *                                  policy on trial
 *              would be captured   is a caller with its identity, for suggested policies, dry runs
 *                                  and policies on trial
 * Restart:   one process has the log. The next one tries until the last has given it up.
 * Threads:   the first worker's.
 */
#pragma once

#include "mesh/os/packet_log.h"
#include "proxy/worker/worker.h"

enum guard_caller { GUARD_STRANGER, GUARD_CONTAINER, GUARD_LOOPBACK, GUARD_PROGRAM };

/* What the guard does with a call to this alias. `is_translated`: NAT has led the call there. */
enum alias_fate guard_log_fate(const struct alias *to, enum guard_caller from, bool is_translated);

/* Worker events. */
void guard_log_init(struct worker *w);
void guard_log_stop(struct worker *w);
void guard_log_done(struct worker *w);
