/* The ports that a boot closes if guard.json cannot be trusted: those of services.d, those that
 * documents or earlier files have given to services, and the published ones of guarded containers.
 *
 * sshd does not listen yet at that time, so the agent saves its ports, and these are left out.
 *
 * Flow:      `weft agent guard` passes the list to guard_restore().
 * Errors:    a file that cannot be read adds nothing, and is logged.
 * Threads:   the control thread.
 */
#pragma once

#include "mesh/base/base.h"

struct agent_settings;
struct ssh_ports;
struct state_dir;

void fallback_ports_note_ssh(struct state_dir *files, const struct ssh_ports *ssh);
/* Returns their count, at most `max`. */
size_t fallback_ports_list(const struct agent_settings *s, uint16_t *ports, size_t max);
