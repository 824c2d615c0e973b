/* Searches in the rules of other programs, as nft_dump.h has them. What the rules do with a packet
 * is for ruleset.h to say.
 *
 * Threads:   any; a rule that names a set may cause a netlink request.
 */
#pragma once

#include "cmd/agent/ruleset/rule_match.h"

/* True: a chain for IPv6 alone drops forwarded packets by its policy, and no rule of its table
 * names this interface. It is appended to `chain`. This is an estimate. */
bool firewall_drops_ipv6_from(struct str rules, const char *interface, struct buf *chain);

/* Is there a chain whose name begins with `prefix`? */
bool firewall_has_chain(struct str rules, struct str prefix);

/* Has a chain at the ingress hook, which ruleset.h does not follow, a rule or the policy to drop?
 * The first one is appended to `where`. */
bool firewall_filters_ingress(struct str rules, struct buf *where);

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
/* Does a rule give this connection a helper of connection tracking, because of its port? */
bool firewall_has_helper(struct str rules, const struct rule_packet *packet, struct buf *where);
