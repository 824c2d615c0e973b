/* Tells cheaply whether the host's firewall has changed, with nftables and with legacy iptables.
 *
 * nftables counts its transactions. A table of legacy iptables has to be read, unless its size and
 * the positions of its chains are enough: they show every rule that is added or removed, but not
 * one that is replaced, nor a new policy.
 *
 * Threads:   any; a call waits for the kernel.
 */
#pragma once

#include <stdbool.h>
#include <stdint.h>

#define GENERATION_SMALL_BYTES (64u << 10) /* a table of about 200 rules */
/* Limit (Capture): Time between readings of a large table of legacy iptables whose size stays the
 * same. If exceeded: A rule that was replaced there is noticed later. */
#define GENERATION_LARGE_MS 60000

/* Returns the count of nftables alone, or -1 if the kernel does not tell it. */
int64_t firewall_count_transactions(void);

/* Returns a number that changes with the rules, or -1 if the kernel does not tell it. Larger tables
 * than GENERATION_SMALL_BYTES count only by their sizes. Unless `large` is NULL, they are read too,
 * and it gets their digest. */
int64_t firewall_generation(uint64_t *large);

struct generation_watch { /* starts zeroed */
    int64_t generation, next_large_ms;
    uint64_t large;
};

/* Returns true if the rules may have changed since the last call. Large tables are read after a
 * change, and otherwise every GENERATION_LARGE_MS. */
bool generation_follow(struct generation_watch *w, int64_t now_ms);
