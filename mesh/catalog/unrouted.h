/* Finds an instance that is in no subset of its service, while a route sends calls only to subsets.
 * That happens to a host that joins without a version after a rollout.
 *
 * Ownership: the result points into the catalog.
 * Threads:   pure, any.
 */
#pragma once

#include "mesh/base/arena.h"

struct catalog;

struct unrouted {
    const struct workload *workload; /* NULL: there is none */
    const struct service *service;
    const struct object *route;
};

/* Return the first one. */
struct unrouted unrouted_find(const struct catalog *c, struct arena *a);
