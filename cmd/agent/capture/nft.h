/* Running a script of nftables commands (nft_encode.h) as one transaction.
 *
 * Errors:    a refusal names the command and changes nothing. ERR_CONFLICT: a table belongs to
 *            another socket.
 * Threads:   any; a call blocks for the transaction.
 * Limits:    NFT_SCRIPT_BYTES.
 */
#pragma once

#include "mesh/base/err.h"
#include "mesh/base/str.h"

/* Limit (Capture): Size of the rules for nftables. If exceeded: They are not applied. */
#define NFT_SCRIPT_BYTES (16u << 20)

enum nft_action {
    NFT_COMMIT,
    NFT_CHECK, /* the kernel checks the commands, and drops them */
};

/* `fd` comes from nft_socket_open, and owns the tables that the script creates with an owner. It
 * needs CAP_NET_ADMIN, so an agent uses nft_change.h. */
int nft_run(int fd, struct str script, enum nft_action action, struct err *err) MUST_USE;
/* Looks for a table of the family inet. */
bool nft_has_table(const char *name);
/* The number of a chain's rules, and of rules that jump to it; -1: there is no such chain. `family`
 * is an NFPROTO_*. */
int64_t nft_chain_uses(int fd, uint8_t family, const char *table, struct str chain);
