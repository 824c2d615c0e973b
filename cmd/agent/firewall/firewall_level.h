/* firewall_checks on a host that takes them from the mesh's compatibility level.
 *
 * The checks are chosen at the start, before any server is reached. So the agent keeps what the
 * mesh says in agent.json, where the next start and weft doctor find it.
 *
 * Threads: the control thread.
 */
#pragma once

struct agent_state;
struct problems;

/* Store what the current snapshot says, if that differs from agent.json. */
void firewall_level_follow(struct agent_state *a);
/* Add a note if a restart would turn the checks on or off. */
void firewall_level_problems(const struct agent_state *a, struct problems *out);
