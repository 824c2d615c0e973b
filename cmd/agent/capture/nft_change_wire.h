/* A change of nftables on its way to the deputy. Both ends are the same program, so values keep
 * their layout. Each member takes a multiple of eight bytes, and a list begins with its count.
 *
 * Ownership: a decoded change points into the bytes, which must be aligned as by malloc, and into
 *            its own struct, which must not move.
 * Threads:   pure.
 */
#pragma once

#include "cmd/agent/capture/exclude.h"
#include "cmd/agent/capture/nft_change.h"

struct nft_whole_change {
    struct nft_change change;
    struct capture_exclude exclude; /* of its plan */
};

void nft_change_encode(const struct nft_change *c, struct buf *out);
/* Trusts nothing, and returns false for what no agent sends. The agent's ports do not travel:
 * they are those of `own`. The marks must be those of `own`, and so must any virtual ranges. */
bool nft_change_decode(struct str bytes, const struct capture_plan *own,
                       struct nft_whole_change *out) MUST_USE;
