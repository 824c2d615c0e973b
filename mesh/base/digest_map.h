/* A hash map from 64-bit digests to pointers. The digests must be evenly spread and impossible to
 * choose, as those of str_hash() are. Entries cannot be removed.
 *
 * Ownership: start with a zeroed struct. Values belong to the caller.
 * Threads:   one.
 */
#pragma once

#include "mesh/base/base.h"

struct digest_map {
    struct digest_slot *slots;
    size_t count, slot_count;
};

void digest_map_done(struct digest_map *m);
void digest_map_reserve(struct digest_map *m, size_t count);       /* for so many more entries */
void *digest_map_get(const struct digest_map *m, uint64_t digest); /* NULL if absent */
/* `value` is not NULL. Returns the value that it replaces, or NULL. */
void *digest_map_put(struct digest_map *m, uint64_t digest, void *value);
