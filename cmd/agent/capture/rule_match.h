/* What one rule of nftables, or of iptables on nftables, does with the SYN of a TCP connection.
 *
 * A condition that cannot be computed, such as a rate limit or an ipset, makes the rule uncertain.
 *
 * Threads:   pure.
 * Source:    <linux/netfilter/nf_tables.h>, and the headers of the matches of iptables.
 */
#pragma once

#include "cmd/agent/capture/nft_dump.h"
#include "mesh/base/addr.h"

#define RULE_NO_USER         UINT32_MAX
#define RULE_INTERFACE_BYTES 16u

struct rule_interface {
    uint32_t index; /* 0: the hook has none */
    char name[RULE_INTERFACE_BYTES];
};

struct rule_packet {
    struct addr from; /* family 0: not known; nor is its port ever */
    struct addr to;
    struct addr called; /* the destination before NAT; family 0: it was not translated */
    struct rule_interface in, out;
    uint32_t user;
    bool is_to_host;
};

struct rule_result {
    bool has_verdict; /* false: the rule does not match, or lets the packet go on */
    int32_t verdict;  /* NF_ACCEPT, NF_DROP, NFT_JUMP, NFT_GOTO or NFT_RETURN */
    struct str chain; /* of a jump */
    bool is_uncertain;
    bool has_unknown;       /* it has a condition that is never computed */
    bool tests_destination; /* its address, or perhaps so */
};

/* `sets` has the messages with the elements of sets. If `packet` is NULL, only the protocol is
 * known. */
struct rule_result rule_match(const struct nft_object *rule, struct str sets,
                              const struct rule_packet *packet);
