/* The tables of legacy iptables, written as the messages with which nftables would list them
 * (nft_dump.h), so that one evaluation serves both.
 *
 * Which:     asking for a table creates it, so they are read only if /proc lists them, or, without
 *            root, if legacy iptables has run or is the host's default. Tables other than
 *            filter then also need their module to be loaded.
 * Threads:   any; reading waits for the kernel.
 * Source:    <linux/netfilter_ipv4/ip_tables.h>, <linux/netfilter_ipv6/ip6_tables.h>.
 */
#pragma once

#include "mesh/base/buf.h"

#define LEGACY_PREFIX "legacy-" /* of a table's name in the messages */
#define LEGACY_HOOKS  5u

struct legacy_table {
    const char *name;              /* with LEGACY_PREFIX */
    uint32_t hooks;                /* a bit for each built-in chain */
    uint8_t family;                /* NFPROTO_IPV4 or NFPROTO_IPV6 */
    uint32_t starts[LEGACY_HOOKS]; /* the offsets of the first rules of the built-in chains */
    uint32_t policies[LEGACY_HOOKS];
    struct str entries;
};

bool legacy_is_used(void); /* its rules change without an event */
/* Appends the chains and rules of both families. Returns 0 or an errno; EINTR says that the rules
 * changed meanwhile. */
int legacy_dump(struct buf *out) MUST_USE;
/* The handle of a rule is its number in its chain. A malformed entry ends the table. */
void legacy_translate(const struct legacy_table *t, struct buf *out);
