/* Reads the tables of legacy iptables from the kernel.
 *
 * Which:     asking for a table creates it, so they are read only if /proc lists them, or, without
 *            root, if legacy iptables has run or is the host's default. Tables other than
 *            filter then also need their module to be loaded.
 * Threads:   any; reading waits for the kernel.
 * Source:    <linux/netfilter_ipv4/ip_tables.h>, <linux/netfilter_ipv6/ip6_tables.h>.
 */
#pragma once

#include "mesh/base/str.h"

#define LEGACY_PREFIX "legacy-" /* of a table's name, beside those of nftables */
#define LEGACY_HOOKS  5u
#define LEGACY_FOLDER "/run"
#define LEGACY_LOCK   "xtables.lock" /* iptables opens it whenever it runs */

struct legacy_table {
    const char *name;              /* with LEGACY_PREFIX */
    uint32_t hooks;                /* a bit for each built-in chain */
    uint8_t family;                /* NFPROTO_IPV4 or NFPROTO_IPV6 */
    uint32_t starts[LEGACY_HOOKS]; /* the offsets of the first rules of the built-in chains */
    uint32_t policies[LEGACY_HOOKS];
    struct str entries; /* their counters are zero */
    uint32_t bytes;     /* of the entries, even if they were not read */
};

typedef void legacy_table_fn(const struct legacy_table *t, void *arg);

bool legacy_is_used(void); /* the kernel announces no change of its rules */
/* Passes the tables of both families to `each`, without the entries of those that have more than
 * `entries_bytes`. Returns 0 or an errno; EINTR says that the rules changed meanwhile. */
int legacy_each_table(size_t entries_bytes, legacy_table_fn *each, void *arg) MUST_USE;
