/* The kernel's table of tracked connections. The agent's rules turn tracking on for the whole host,
 * and the kernel drops new connections while the table is full.
 *
 * Flow:      `proc` is CONNTRACK_PROC, or a folder of a test. The files exist once the module
 *            nf_conntrack is loaded, which the agent's rules cause.
 * Access:    only root in the first network namespace can raise the limit.
 * Threads:   any.
 * Source:    Documentation/networking/nf_conntrack-sysctl.rst of Linux.
 */
#pragma once

#include "cmd/agent/config/settings.h"
#include "mesh/base/err.h"
#include "mesh/base/str.h"

#define CONNTRACK_PROC         "/proc"
#define CONNTRACK_HIGH_PERCENT 80u /* from here on it is a problem */
#define CONNTRACK_REMEDY                                                                           \
    "set conntrack_max = %llu in agent.ini and restart the agent; in a container, raise "          \
    "net.netfilter.nf_conntrack_max on its host"

struct problems;

struct conntrack_use {
    uint64_t entries, limit;
};

/* False: nothing is tracked, or the table has no limit. */
bool conntrack_read(const char *proc, struct conntrack_use *out) MUST_USE;
/* Is at least that share of the table in use? */
bool conntrack_exceeds(const char *proc, unsigned percent);

/* Return the limit that conntrack_max in agent.ini asks for, or 0 to keep the present one. */
uint64_t conntrack_wanted_limit(const char *proc, struct str setting);
/* Raise the limit, and the hash table with it. A limit that is as high already stays. */
int conntrack_raise(const char *proc, uint64_t limit, struct err *err) MUST_USE;

/* Return the limit to recommend for a table that is nearly full. */
uint64_t conntrack_advised_limit(const struct conntrack_use *use);
void conntrack_problems(const char *proc, struct problems *p);
