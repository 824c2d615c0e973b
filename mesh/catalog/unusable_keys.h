/* The keys of a JWT rule that must stay in force and admit nobody. */
#pragma once

#include "mesh/base/arena.h"

/* Return a key set for which no token verifies. Envoy rejects an empty one. */
struct str unusable_keys(struct arena *a);
