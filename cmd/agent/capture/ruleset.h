/* Follows the SYN of a TCP connection through the filter chains of other programs, as the kernel
 * would. Rules of legacy iptables are not seen.
 *
 * A packet counts as refused only if that is so whatever the uncertain rules do (rule_match.h).
 *
 * Ownership: a ruleset has a copy of the rules, and never changes.
 * Threads:   any; ruleset_read waits for netlink requests.
 * Limits:    RULESET_BYTES, RULESET_STEPS.
 */
#pragma once

#include "cmd/agent/capture/rule_match.h"

#define RULESET_BYTES (64u << 20)
#define RULESET_STEPS 200000u /* rules for one packet; beyond them it counts as refused */

struct ruleset;

enum ruleset_path { RULESET_INPUT, RULESET_FORWARD, RULESET_OUTPUT, RULESET_DOCKER_USER };

/* Sets of addresses are read only if a rule on one of the `paths` may refuse a packet. */
struct ruleset *ruleset_read(unsigned paths, struct err *err) MUST_USE;
/* `rules` is what nft_dump_read returns. */
struct ruleset *ruleset_new(struct str rules);
void ruleset_free(struct ruleset *r); /* NULL is fine */

/* If `packet` is NULL: may any packet be refused? */
bool ruleset_refuses(const struct ruleset *r, enum ruleset_path path,
                     const struct rule_packet *packet);
/* Appends where the first rule is that decides by the destination's address and by a condition that
 * is not computed. False if there is none. */
bool ruleset_find_unknown(const struct ruleset *r, enum ruleset_path path, struct buf *where);
