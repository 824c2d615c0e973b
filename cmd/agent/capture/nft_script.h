/* A plan as a script of nftables commands, in the language of nft_encode.h.
 *
 * The chains stay registered, and are flushed and filled within one transaction: each packet meets
 * the old rules of a chain or the new ones. If the tables were deleted and made again, two hooks
 * would stand side by side for a moment, and a packet between them could meet neither. For the same
 * reason sets are not flushed, but replaced with the rules that use them.
 *
 * Errors:    `out` fails if it is too small.
 * Threads:   pure.
 */
#pragma once

#include "cmd/agent/capture/capture.h"

#define NFT_CAPTURE_NAME  "weft"
#define NFT_GUARD_NAME    "weft-guard"
#define NFT_CAPTURE_TABLE "inet " NFT_CAPTURE_NAME
#define NFT_GUARD_TABLE   "inet " NFT_GUARD_NAME
#define NFT_BRIDGE_TABLE  "bridge " NFT_GUARD_NAME

/* The service addresses of one family, as capture_services returns them. */
struct nft_services {
    struct addr *items;
    size_t count;
};

/* The whole plan. */
void nft_script_plan(const struct capture_plan *p, struct buf *out);

/* The plan without its service addresses. */
void nft_script_rules(const struct capture_plan *p, struct buf *out);

/* The rules of backstop.h, for a table of the family inet that exists. */
void nft_script_backstop(const struct capture_plan *p, const char *table, struct buf *out);

/* The commands that turn one set of service addresses into another. */
void nft_script_services(const struct nft_services *from, const struct nft_services *to,
                         struct buf *out);
