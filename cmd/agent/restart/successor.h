/* Decides whether a new agent may take over from this one (handover.h).
 *
 * A release takes over from its successor without loss. An older one cannot keep the capture rules,
 * and would cut every connection. Releases before 0.4.0 do not say which they are, so their
 * program is asked.
 *
 * Threads:   the control thread; the program is run on another.
 */
#pragma once

#include "mesh/os/offload.h"

#define SUCCESSOR_OLDEST "0.3.0"

/* Judges what `weft version` printed. Text that names no release is not too old. */
bool successor_version_is_too_old(struct str text);
/* Asks the program at the other end of a Unix socket. `done` gets a bool as its data: is it too
 * old? One that does not answer is not. */
struct offload *successor_ask(struct loop *l, int fd, offload_fn *done, void *owner);
