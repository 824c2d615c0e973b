/* A checksum that shows whether an agent and its server hold the same resources. It is the sum of
 * their hashes, so it does not depend on order, and a set that agents share is summed once
 * (view_cache.h). The sum detects faults; TLS protects against attackers.
 *
 * Source:    M. Bellare, D. Micciancio, "A New Paradigm for Collision-Free Hashing".
 */
#pragma once

#include "mesh/catalog/sync.h"

#define RESOURCE_SUM_WORDS (HASH_BYTES / sizeof(uint64_t))
#define RESOURCE_SUM_HEX   (2 * HASH_BYTES + 1) /* with the NUL */

struct resource_sum {
    uint64_t words[RESOURCE_SUM_WORDS];
};

void resource_sum_add(struct resource_sum *s, const struct resource *one);
void resource_sum_remove(struct resource_sum *s, const struct resource *one);
void resource_sum_join(struct resource_sum *s, const struct resource_sum *more);
bool resource_sum_equal(const struct resource_sum *a, const struct resource_sum *b);
void resource_sum_add_all(struct resource_sum *s, const struct resources *all);
void resource_sum_print(const struct resource_sum *s, char out[RESOURCE_SUM_HEX]);

/* For sketch.h: the start of the hash of a resource, and those of a set with its packed rows. */
uint64_t resource_id(const struct resource *one);
typedef void resource_id_fn(void *arg, struct str key, uint64_t id);
void resources_each_id(const struct resources *all, resource_id_fn *fn, void *arg);
