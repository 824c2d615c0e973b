/* Asks the kernel whether a set that a rule names has an element. Sets are not listed: they can be
 * huge, and their elements come and go without an event.
 *
 * Threads:   any; a call waits for up to two netlink requests.
 * Source:    <linux/netfilter/ipset/ip_set.h>, <linux/netfilter/nf_tables.h>, and
 *            iptables-extensions(8) for the lists of `recent`.
 */
#pragma once

#include "cmd/agent/ruleset/nft_dump.h"
#include "mesh/base/addr.h"

enum set_answer { SET_UNKNOWN, SET_LACKS, SET_HAS };

/* `index` is the number by which a rule of iptables names the set. The sets that are understood
 * have an address, a TCP port, or both in that order. */
enum set_answer kernel_test_ipset(uint16_t index, unsigned dimensions, const struct addr *ip,
                                  uint16_t port);
/* Changes with the number of elements of any ipset. It may load the kernel's module. */
uint64_t kernel_ipset_digest(void);
/* `set` is a NFT_MSG_NEWSET. For a map, the attributes of the element's data are appended to
 * `data`. */
enum set_answer kernel_test_nft_set(const struct nft_object *set, struct str key, struct buf *data);
enum set_answer kernel_test_recent(struct str list, const struct addr *ip);
