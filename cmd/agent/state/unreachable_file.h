/* The hosts that the proxy has found unreachable, saved so that a restarted agent does not try them
 * with real calls. An entry that is out of date costs one probe. The file also has the holders of
 * roles that the proxy has found without a server (proxy/upstream/health/found_holders.h).
 *
 * Threads:   the control thread.
 */
#pragma once

struct agent_state;

void unreachable_file_load(struct agent_state *a);
/* Write the file if the list has changed. */
void unreachable_file_save(struct agent_state *a);
