/* The state of one rule's evaluation, shared by the expressions of nftables (rule_match.c) and the
 * extensions of iptables (rule_xtables.c).
 */
#pragma once

#include <netinet/in.h>

#include <linux/netfilter.h>
#include <linux/netfilter/nf_conntrack_common.h>
#include <linux/netfilter/nf_tables.h>

#include "cmd/agent/ruleset/kernel_sets.h"
#include "cmd/agent/ruleset/rule_match.h"

#define REGISTER_BYTES 80u
#define TCP_SYN        0x02u
#define TCP_ACK        0x10u
#define SOURCE_PORT    50000u /* ephemeral for Linux and for IANA */
#define STATE_NEW      NF_CT_STATE_BIT(IP_CT_NEW)

struct machine {
    const struct nft_object *rule;
    struct str sets;
    const struct rule_packet *packet;
    uint8_t registers[REGISTER_BYTES];
    bool is_known[REGISTER_BYTES];
    bool is_mismatch;
    struct rule_result result;
};

static inline void require(struct machine *m, bool holds)
{
    m->is_mismatch |= !holds;
}

static inline void give_up(struct machine *m)
{
    m->result.is_uncertain = m->result.has_unknown = true;
}

static inline void leave_out(struct machine *m)
{
    m->result.is_uncertain = m->result.is_unapplied = true;
}

static inline void give_up_on_destination(struct machine *m)
{
    give_up(m);
    m->result.tests_destination = m->result.has_unknown_destination = true;
}

/* Only a packet that a program of this host sends has a user. */
static inline void lack_user(struct machine *m)
{
    m->result.has_unknown |= m->packet && m->packet->in.index == 0;
}

static inline struct str address_bytes(const struct addr *a)
{
    return (struct str){(const char *)a->ip, a->family == 4 ? 4 : a->family == 6 ? 16 : 0};
}

static inline uint8_t tcp_flags(const struct rule_packet *p)
{
    return p && p->is_answer ? TCP_SYN | TCP_ACK : TCP_SYN;
}

static inline struct str mac_bytes(const struct rule_packet *p)
{
    return (struct str){(const char *)p->mac, p->has_mac ? sizeof(p->mac) : 0};
}

static inline const struct addr *called_address(const struct rule_packet *p)
{
    return p->called.family ? &p->called : &p->to;
}

static inline void decide(struct machine *m, int32_t verdict)
{
    m->result.has_verdict = verdict != NFT_CONTINUE && verdict != NFT_BREAK;
    m->result.verdict = verdict;
}

static inline void divert(struct machine *m)
{
    m->result.is_unapplied = true;
    decide(m, NF_DROP);
}

void rule_run_match(struct machine *m, struct str data);
void rule_run_target(struct machine *m, struct str data);
