/* Decides which capabilities and system calls the agent gives up, and gives them up.
 *
 * Flow:      agent_open() calls this when it has parsed agent.ini, and before it reads anything
 *            that an earlier agent may have written. What the host does not allow is left out, and
 *            the result says why.
 * Threads:   the process must have only one.
 */
#pragma once

#include "cmd/agent/state/state.h"

/* `s` is the result of agent_settings_parse(). */
int confinement_apply(const struct agent_settings *s, struct agent_confinement *out,
                      struct err *err) MUST_USE;
