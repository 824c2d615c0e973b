/* What a stopped agent has left running: the process that keeps guarded ports closed
 * (cmd/agent/capture/backstop.h). No agent can be asked, so it is looked for in /proc. */
#pragma once

/* Print a line to standard error for each such process of the agent with this state folder. */
void left_running_print(const char *state_dir);
