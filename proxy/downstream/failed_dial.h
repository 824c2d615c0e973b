/* Counts and logs a call by address that has failed before the agent accepted it
 * (proxy/upstream/predial.h), as a TCP connection to its service.
 *
 * Threads:   the first worker's.
 */
#pragma once

#include "proxy/worker/worker.h"

/* A worker event, in place of predial_init(). */
void failed_dial_init(struct worker *w);
