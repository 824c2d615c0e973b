/* The steps of rollouts that are running, as their routes say (weights.h). The writer takes back a
 * step whose deadline has passed, in a revision of its own for each route.
 *
 * Ownership: the module's state.
 * Threads:   the server's loop.
 */
#pragma once

#include "cmd/server/api/call/api_call.h"

struct map;
struct problems;

void *deadlines_open(struct api *api, struct err *err);
void deadlines_close(void *state);
/* Add a note for each rollout, or a problem if its take-back waits for the old version. */
void deadlines_note(const struct api *api, const struct map *elsewhere, struct problems *p);
