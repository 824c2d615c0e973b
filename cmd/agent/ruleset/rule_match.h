/* What one rule of nftables or iptables does with the SYN of a TCP connection.
 *
 * A rule is uncertain if it depends on a rate, on the content or form of packets, or on an unknown
 * condition: one that is never computed, such as a group or a mark, or one about a user or source
 * that is not given. The source port is taken to be an ephemeral one.
 *
 * Threads:   pure, unless the packet `asks_kernel` about sets (kernel_sets.h).
 * Source:    <linux/netfilter/nf_tables.h>, and the headers of the matches of iptables.
 */
#pragma once

#include "cmd/agent/ruleset/nft_dump.h"
#include "mesh/base/addr.h"

#define RULE_NO_USER         UINT32_MAX
#define RULE_INTERFACE_BYTES 16u
#define RULE_MAC_BYTES       6u
#define RULE_CHAIN_BYTES     256u

struct rule_interface {
    uint32_t index; /* 0: the hook has none */
    char name[RULE_INTERFACE_BYTES];
    bool is_unknown; /* the lookup has failed */
};

struct rule_packet {
    struct addr from; /* family 0: not known. Its port is not used. */
    struct addr to;
    struct addr called; /* the original destination; family 0: it has not changed */
    bool is_translated; /* by NAT */
    struct rule_interface in, out;
    uint32_t user;
    bool is_to_host, is_from_host;
    bool is_answer;   /* it is no SYN, but the untracked SYN-ACK of the agent to a container */
    bool asks_kernel; /* false: every set is an unknown condition */
    bool has_mac;
    uint8_t mac[RULE_MAC_BYTES]; /* of its source */
};

struct rule_result {
    bool is_mismatch;             /* a condition is known not to hold; nothing else is set */
    bool has_verdict;             /* false: the rule does not match, or lets the packet go on */
    int32_t verdict;              /* NF_ACCEPT, NF_DROP, NFT_JUMP, NFT_GOTO or NFT_RETURN */
    char chain[RULE_CHAIN_BYTES]; /* of a jump */
    bool is_uncertain;
    bool is_unapplied; /* it depends on a rate or on content, or is NAT, which gives NF_DROP */
    bool has_unknown;
    struct str unknown_name; /* of the first such match or expression */
    bool tests_user, tests_source, tests_ipset;
    bool tests_destination;       /* its address, or perhaps so */
    bool has_unknown_destination; /* an unknown condition may be about that address */
};

/* `sets` has the messages that define sets. If `packet` is NULL, only the protocol is
 * known. */
struct rule_result rule_match(const struct nft_object *rule, struct str sets,
                              const struct rule_packet *packet);
