/* Counts of calls in words, for weft status and weft top. */
#pragma once

#include "mesh/base/arena.h"
#include "proxy/telemetry/calls/call_counts.h"

/* Describe the mean TCP connection: "4 ms, 80 B to it and 1.2 kB from it". */
struct str figures_of_connections(struct arena *a, const struct call_counts *c);
