/* Decides whether a new agent may take over from this one (handover.h).
 *
 * A release takes over from its successor without loss. An older one cannot keep the capture rules,
 * and would cut every connection. So would 0.3.0 on a host with other marks than its own. Releases
 * before 0.4.0 do not say which they are, and count as 0.3.0.
 *
 * Threads:   pure.
 */
#pragma once

#include "mesh/base/str.h"

#define SUCCESSOR_SILENT "weft 0.3.0"

/* The oldest release that can take over from an agent with this mask of marks (0: no capture). */
const char *successor_oldest(uint32_t mark_mask);
/* Judges text such as "weft 0.7.0". Text that names no release is not too old. */
bool successor_version_is_too_old(struct str text, const char *oldest);
