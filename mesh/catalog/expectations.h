/* What the DestinationRules of a catalog declare as normal (mesh/schema/expected_traffic.h). */
#pragma once

#include "mesh/base/arena.h"
#include "mesh/base/map.h"

struct catalog;

/* Put an unsigned with the bits of enum expected, from the arena, under the full name of each such
 * service. A rule cannot speak for a service of another namespace. */
void expectations_index(const struct catalog *c, struct arena *a, struct map *out);
