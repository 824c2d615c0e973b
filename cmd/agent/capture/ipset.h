/* Asks the kernel whether an address is in an ipset, as `ipset test` does.
 *
 * Threads:   any; a call waits for two netlink requests.
 * Source:    <linux/netfilter/ipset/ip_set.h>.
 */
#pragma once

#include "mesh/base/addr.h"

enum ipset_answer { IPSET_UNKNOWN, IPSET_LACKS, IPSET_HAS };

/* `index` is the number by which a rule of iptables names the set. The sets that are understood
 * have an address, a TCP port, or both in that order; `port` belongs to the last dimension. */
typedef enum ipset_answer ipset_test_fn(uint16_t index, unsigned dimensions, const struct addr *ip,
                                        uint16_t port);
ipset_test_fn ipset_test;
