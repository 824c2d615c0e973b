/* The tables of legacy iptables, written as the messages with which nftables would list them
 * (nft_dump.h), so that one evaluation serves both.
 *
 * Threads:   any; reading waits for the kernel.
 * Source:    <linux/netfilter_ipv4/ip_tables.h>, <linux/netfilter_ipv6/ip6_tables.h>.
 */
#pragma once

#include "cmd/agent/capture/legacy_tables.h"
#include "mesh/base/buf.h"

/* Appends the chains and rules of both families. Returns 0 or an errno; EINTR says that the rules
 * changed meanwhile. */
int legacy_dump(struct buf *out) MUST_USE;
/* The handle of a rule is its number in its chain. A malformed entry ends the table. */
void legacy_translate(const struct legacy_table *t, struct buf *out);
