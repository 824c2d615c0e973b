/* Follows the SYN of a TCP connection through the filter chains of other programs, as the kernel
 * would.
 *
 * Both ways of a rule with an unknown condition are followed (rule_match.h). Other uncertain rules,
 * such as rate limits, are taken in the packet's favour.
 *
 * Ownership: a ruleset has a copy of the rules, and never changes. It has a reference count.
 * Threads:   any; reading and judging wait for netlink requests.
 * Limits:    RULESET_BYTES, RULESET_STEPS.
 */
#pragma once

#include "cmd/agent/ruleset/rule_match.h"

#define RULESET_BYTES (64u << 20)
#define RULESET_STEPS 200000u /* rules for one packet; beyond them it is undecided */

struct ruleset;

enum ruleset_path {
    RULESET_PREROUTING,
    RULESET_INPUT,
    RULESET_FORWARD,
    RULESET_OUTPUT,
    RULESET_POSTROUTING, /* the chains before source NAT */
    RULESET_BANS,        /* forwarding, where only a rule that tests the source address refuses */
    RULESET_DOCKER_USER,
    RULESET_UFW_RELOAD, /* input, while the chains of ufw are empty */
    /* On the remaining paths, a change of an address counts as a refusal. */
    RULESET_OUTPUT_NAT,
    RULESET_PREROUTING_NAT,
    RULESET_SOURCE_NAT,
};
enum ruleset_verdict { RULESET_ADMITS, RULESET_REFUSES, RULESET_UNDECIDED };

/* Where a packet is refused. The names point into the ruleset. */
struct ruleset_refusal {
    uint8_t family;
    struct str table;
    struct str base_chain; /* at which the packet has entered the table */
    struct str chain;      /* of the rule or the policy */
    bool is_policy;
    bool has_ufw; /* ufw has its chains in that table */
};

struct ruleset *ruleset_read(struct err *err) MUST_USE;
/* `rules` is what nft_dump_read returns. */
struct ruleset *ruleset_new(struct str rules);
struct ruleset *ruleset_ref(struct ruleset *r);
void ruleset_free(struct ruleset *r);             /* drops a reference; NULL is fine */
size_t ruleset_bytes(const struct ruleset *r);    /* that the kernel has listed */
struct str ruleset_text(const struct ruleset *r); /* that listing, for firewall.h */

bool ruleset_may_refuse(const struct ruleset *r, enum ruleset_path path); /* any packet */
/* May the verdict for a program of this host depend on its user? */
bool ruleset_tests_user(const struct ruleset *r);
bool ruleset_tests_ipset(const struct ruleset *r, enum ruleset_path path);
/* `passed` is NULL, or a packet of the same caller that the kernel has admitted on this path. A
 * rule that may have refused that, too, is known not to apply. If it is `packet` itself, only a
 * certain refusal counts. For an undecided packet, appends to `why`, unless that is NULL, which
 * rule is the cause. */
enum ruleset_verdict ruleset_judge(const struct ruleset *r, enum ruleset_path path,
                                   const struct rule_packet *packet,
                                   const struct rule_packet *passed, struct buf *why);
/* Appends where the first rule is that may refuse the packet, or the chain whose policy may. False
 * if the packet is admitted. */
bool ruleset_find_refusal(const struct ruleset *r, enum ruleset_path path,
                          const struct rule_packet *packet, struct buf *where);
/* For a packet that ruleset_judge refuses, finds the rule or the policy that it cannot pass, and
 * appends where that is. */
struct ruleset_refusal ruleset_explain_refusal(const struct ruleset *r, enum ruleset_path path,
                                               const struct rule_packet *packet, struct buf *where);
/* Appends where the first rule is that decides by the destination's address and by a condition that
 * is not computed. False if there is none. */
bool ruleset_find_unknown(const struct ruleset *r, enum ruleset_path path, struct buf *where);
/* Appends where the first rule is that is taken in the packet's favour, but may refuse it and not
 * `passed`. Both are NULL to ask for any packet. False if there is none. */
bool ruleset_find_unapplied(const struct ruleset *r, enum ruleset_path path,
                            const struct rule_packet *packet, const struct rule_packet *passed,
                            struct buf *where);
