/* What one rule of nftables or iptables does with the SYN of a TCP connection.
 *
 * A rule is uncertain if it depends on a rate, on a part of the packet that is not given, or on an
 * unknown condition: one that is never computed, such as a group or a mark. The source port is
 * taken to be an ephemeral one, and the caller to be on no list of `recent`.
 *
 * Threads:   pure, except for the packet's `in_ipset`.
 * Source:    <linux/netfilter/nf_tables.h>, and the headers of the matches of iptables.
 */
#pragma once

#include "cmd/agent/capture/ipset.h"
#include "cmd/agent/capture/nft_dump.h"
#include "mesh/base/addr.h"

#define RULE_NO_USER         UINT32_MAX
#define RULE_INTERFACE_BYTES 16u

struct rule_interface {
    uint32_t index; /* 0: the hook has none */
    char name[RULE_INTERFACE_BYTES];
};

struct rule_packet {
    struct addr from; /* family 0: not known. Its port is not used. */
    struct addr to;
    struct addr called; /* the destination before NAT; family 0: it was not translated */
    struct rule_interface in, out;
    uint32_t user;
    bool is_to_host;
    ipset_test_fn *in_ipset; /* NULL: every ipset is an unknown condition */
};

struct rule_result {
    bool has_verdict; /* false: the rule does not match, or lets the packet go on */
    int32_t verdict;  /* NF_ACCEPT, NF_DROP, NFT_JUMP, NFT_GOTO or NFT_RETURN */
    struct str chain; /* of a jump */
    bool is_uncertain;
    bool has_unknown;
    bool tests_destination;       /* its address, or perhaps so */
    bool has_unknown_destination; /* an unknown condition may be about that address */
};

/* `sets` has the messages with the elements of sets. If `packet` is NULL, only the protocol is
 * known. */
struct rule_result rule_match(const struct nft_object *rule, struct str sets,
                              const struct rule_packet *packet);
