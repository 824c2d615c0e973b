/* The index of a virtual host's routes by their paths.
 *
 * Flow:      snapshot_seal() makes it, and proxy/http/route.c tries the routes that it finds.
 * Ownership: the arena of the virtual host.
 * Limits:    a regular expression is filed by its literal text (mesh/expr/regex_key.h). Routes that
 *            differ only in other conditions, such as headers, are tried one by one.
 */
#pragma once

#include "mesh/base/text_index.h"

struct vhost;

struct route_index {
    const struct text_index *paths; /* its items are positions of routes */
    size_t first_refusal;           /* no route before this one can refuse its clients */
};

/* A virtual host that has an index already, as one that snapshots share, is left alone. */
void route_index_build(struct vhost *v);
