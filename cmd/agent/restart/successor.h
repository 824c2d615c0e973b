/* Decides whether a new agent may take over from this one (handover.h).
 *
 * A release takes over from its successor without loss. An older one cannot keep the capture rules,
 * and would cut every connection. So would 0.3.0 on a host with other marks than its own. Releases
 * before 0.4.0 do not say which they are, so their program is asked.
 *
 * Threads:   the control thread; the program is run on another.
 */
#pragma once

#include "mesh/os/offload.h"

/* The oldest release that can take over from an agent with this mask of marks (0: no capture). */
const char *successor_oldest(uint32_t mark_mask);
/* Judges what `weft version` printed. Text that names no release is not too old. */
bool successor_version_is_too_old(struct str text, const char *oldest);
/* Runs `weft version` with the program at the other end of a Unix socket. `done` gets the output as
 * its data, which is an empty text if the program does not answer. */
struct offload *successor_ask_version(struct loop *l, int fd, int64_t wait_ms, offload_fn *done,
                                      void *owner);
