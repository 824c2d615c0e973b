/* Every change that weft makes in nftables, as data. The rules are written from it by the process
 * that has CAP_NET_ADMIN, so an agent with a deputy can ask for nothing else.
 *
 * Ownership: a change borrows its lists.
 * Errors:    as for nft_run.
 * Threads:   any; nft_change_run blocks for the transaction.
 */
#pragma once

#include "cmd/agent/capture/nft_script.h"

#define NFT_TRACE_NAME NFT_CAPTURE_NAME "-trace"
#define NFT_BACKSTOPS  4u /* the tables of successive agents exist side by side for a moment */

enum own_table {
    OWN_CAPTURE,
    OWN_GUARD,
    OWN_BRIDGE_GUARD,
    OWN_UNTRACKED,
    OWN_BACKSTOP,                                 /* the first of NFT_BACKSTOPS */
    OWN_DISMISSAL = OWN_BACKSTOP + NFT_BACKSTOPS, /* likewise; see backstop.h */
    OWN_TABLES = OWN_DISMISSAL + NFT_BACKSTOPS,
};

enum nft_change_kind {
    NFT_CHANGE_PLAN,
    NFT_CHANGE_SERVICES,
    NFT_CHANGE_BACKSTOP,  /* fills `table` by `plan` */
    NFT_CHANGE_TRACE,     /* ruleset/nft_trace.h */
    NFT_CHANGE_UNTRACKED, /* firewall/untracked.h */
    NFT_CHANGE_ADD,       /* makes `table`, or clears its flag dormant */
    NFT_CHANGE_ADD_OWNED,
    NFT_CHANGE_DELETE,
    /* The kernel only checks these. */
    NFT_PROBE_PLAN,
    NFT_PROBE_PAYLOAD, /* may a rule change a packet's bytes? */
    NFT_PROBE_QUEUE,
    NFT_PROBE_XT_QUEUE,
    NFT_PROBE_LOG,
    NFT_PROBE_BRIDGE,
    NFT_CHANGE_KINDS,
};

struct nft_port_pair {
    uint16_t source, destination;
};

struct nft_change {
    enum nft_change_kind kind;
    unsigned table; /* an enum own_table */
    struct capture_plan plan;
    struct nft_services from[2], to[2]; /* of IPv4 and IPv6 */
    const struct nft_port_pair *traced;
    size_t traced_count;
    const uint16_t *untracked_tcp; /* ports of this host */
    size_t untracked_tcp_count;
    const uint16_t *tracked_udp; /* all others are untracked, unless there is none */
    size_t tracked_udp_count;
};

const char *own_table_name(unsigned table); /* without its family */

/* Appends the commands (nft_encode.h). `out` fails if it is too small. */
void nft_change_write(const struct nft_change *c, struct buf *out);

/* Makes the change in one transaction, by the deputy if there is one. `fd` is as for nft_run. */
int nft_change_run(int fd, const struct nft_change *c, struct err *err) MUST_USE;
/* The same for a change that has nothing but a kind and a table. */
int nft_change_table(int fd, enum nft_change_kind kind, unsigned table, struct err *err) MUST_USE;
