/* An encoded resource. Successive configurations and the offers of a rollout share it, so that one
 * which stays the same is neither copied nor compared.
 *
 * Ownership: counted references. It is written only before it is shared, and wiped at the end.
 * Threads:   one.
 */
#pragma once

#include "mesh/base/buf.h"
#include "mesh/base/map.h"

struct buf *envoy_encoded_new(size_t bytes_max); /* empty, with one reference */
struct buf *envoy_encoded_ref(struct buf *text);
void envoy_encoded_unref(struct buf *text); /* NULL is fine */
bool envoy_encoded_same(const struct buf *a, const struct buf *b);

/* For maps from names to such references. Those that `to` has already stay. */
void envoy_resources_share(struct map *to, const struct map *from);
void envoy_resources_done(struct map *resources);
