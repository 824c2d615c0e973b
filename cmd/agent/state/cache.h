/* The last good configuration on disk, with which an agent serves before a server answers. */
#pragma once

#include "cmd/agent/state/state.h"

/* Read the configuration, and restore the subscriptions. ERR_MISSING: none is stored. */
int cache_load(struct agent_state *a, struct resources *out, struct str *epoch, uint64_t *revision,
               struct arena *arena, struct err *err);
/* A failure is reported as state_file.h describes. */
int cache_save(const struct agent_state *a);
/* Is the configuration on the disk older than the one that was saved last? */
bool cache_is_in_memory(const struct agent_state *a);
/* Return true if the two differ only in the services of a large mesh. These change all the time,
 * so saving them is not urgent. */
bool cache_can_wait(const struct resources *held, const struct resources *next);
/* Call it before the first load, unless the state comes from a running agent. If the state folder
 * is outdated (state_file.h), the rules of all services count as unknown. */
void cache_distrust_outdated(const struct agent_state *a);
/* A number that changes with the documents in force, but not with services and endpoints. */
uint64_t cache_digest_documents(const struct agent_state *a);
