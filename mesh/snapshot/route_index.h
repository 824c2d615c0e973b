/* The index of a virtual host's routes by the value of one header, and then by their paths.
 *
 * Flow:      snapshot_seal() makes it, and proxy/http/route.c tries the routes that it finds.
 * Ownership: the arena of the virtual host.
 * Limits:    a regular expression is filed by its literal text (mesh/expr/regex_key.h). The header
 *            is the one for which the routes name the most exact values. Routes that differ only in
 *            other conditions are tried one by one.
 */
#pragma once

#include "mesh/base/text_index.h"

struct route_group;
struct vhost;

/* The items of each text index are positions of routes. */
struct route_index {
    const struct text_index *paths; /* of the routes that are in no group */
    size_t first_refusal;           /* no route before this one can refuse its clients */
    struct str header;              /* only if there are groups */
    const struct route_group *groups;
    size_t group_count;
};

/* A virtual host that has an index already, as one that snapshots share, is left alone. */
void route_index_build(struct vhost *v);

/* The paths of the routes that need this value of the header. NULL if there are none. */
const struct text_index *route_index_find_group(const struct route_index *x, struct str value);
