/* What the host's own firewall does with connections that come in, as far as nft_dump.h has it:
 * nftables, firewalld, and iptables, on which ufw stands. For people who wonder why
 * nobody reaches a service; nothing is changed.
 *
 * Threads:   any; reading waits for netlink requests.
 */
#pragma once

#include "mesh/base/addr.h"
#include "mesh/base/buf.h"
#include "mesh/base/err.h"

/* True: an input chain admits only what its table names, and no rule names this TCP port. The chain
 * is appended to `chain`, as "inet filter input". This is an estimate: a firewall may know more
 * about connections than their port. */
bool firewall_refuses(struct str rules, uint16_t port, struct buf *chain);
/* The same for a connection that NAT has sent to this port. firewalld admits all of those. */
bool firewall_refuses_translated(struct str rules, uint16_t port, struct buf *chain);

/* True: a chain for IPv6 alone drops forwarded packets by its policy, and no rule of its table
 * names this interface. It is appended to `chain`. This is an estimate, too. */
bool firewall_drops_ipv6_from(struct str rules, const char *interface, struct buf *chain);

/* Is there a chain whose name begins with `prefix`? */
bool firewall_has_chain(struct str rules, struct str prefix);

/* Has a chain of this name a rule that applies to some packets only? */
bool firewall_has_conditions(struct str rules, struct str chain);

/* These look at the rules of other programs, and append where the first one is. */

/* Does a rule set one of these bits in a mark, or translate the packets that have one? A rule that
 * only admits or refuses by them may be meant for the agent. */
bool firewall_uses_marks(struct str rules, uint32_t mask, struct buf *where);
/* Does a rule refuse output or forwarding to one of these addresses and ports, or does one of
 * DOCKER-USER name it? Chains are known by their names, and sets of addresses are not read. */
bool firewall_names_destination(struct str rules, const struct addr *list, size_t count,
                                struct buf *where);
/* Does a rule give connections to this TCP port a helper of connection tracking? */
bool firewall_has_helper(struct str rules, uint16_t port, struct buf *where);
