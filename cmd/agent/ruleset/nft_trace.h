/* Finds the foreign firewall rule that stops a packet, by the tracing of nftables. That covers the
 * rules of nftables and of iptables-nft, but not those of legacy iptables.
 *
 * Flow:      open it with the ports of a few probes, send them, and ask. Meanwhile a table of its
 *            own, inet weft-trace, switches tracing on for their packets.
 * Ownership: the table belongs to a socket of the trace, and goes with it.
 * Threads:   any; calls block for a netlink request.
 */
#pragma once

#include "mesh/base/buf.h"

struct nft_trace;

/* A TCP or UDP flow, by its two ports. */
struct nft_trace_flow {
    uint16_t source, destination;
    bool may_be_translated; /* a NAT rule is not to blame */
};

/* Returns NULL if the kernel cannot trace. */
struct nft_trace *nft_trace_open(const struct nft_trace_flow *flows, size_t count);

/* The table and the chain of a rule. The names live as long as the trace. */
struct nft_trace_place {
    struct str table, chain;
};

/* Appends words such as "rule 4 of chain input in table inet filter drops the packets (nft -a list
 * chain inet filter input)" about the flow with this index. Without a rule that drops, it is the
 * last one that has changed marks, addresses or connection tracking. False: there is none. */
bool nft_trace_blame(struct nft_trace *t, size_t flow, struct nft_trace_place *place,
                     struct buf *out);

void nft_trace_close(struct nft_trace *t); /* NULL is fine */
