/* What a host serves, on disk, so that a restart after an edit of services.d is like a reload. */
#pragma once

#include "cmd/agent/state/state.h"
#include "cmd/agent/state/transition_plan.h"

/* A failure is reported as state_file.h describes. */
void served_file_save(const struct agent_state *a, const struct served_service *list, size_t count);
/* Read the list into `arena`, and return its length. That of an earlier membership is empty. */
size_t served_file_load(const struct agent_state *a, struct arena *arena,
                        struct served_service **out);
