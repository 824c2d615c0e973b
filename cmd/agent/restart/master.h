/* The master is a small main process of the systemd unit, with the agent as its child. At a restart
 * the master exits at once, so that systemd starts the next agent while this one still serves
 * (handover.h).
 *
 * Flow:      agent_run() starts with master_begin(), which returns in the child. The unit's
 *            ExecStop runs `weft agent hand-over UNIT`. If systemd is about to restart the unit,
 *            that command asks the agent to wait for its successor and to dismiss the master.
 * Signals:   the master forwards them. It exits as the agent does, and the agent is killed if the
 *            master dies. At SIGURG it makes that request itself, for the case that the installed
 *            program is broken.
 */
#pragma once

#include <sys/types.h>

#include "cmd/cli/command.h"

/* Call this before any descriptor is opened or thread started. There is no master without
 * $WEFT_AGENT_MASTER, because an older unit does not let a child notify systemd. */
void master_begin(const struct args *args, const char *config_dir);
bool master_is_running(void);
pid_t master_pid(void); /* 0: there is none */
/* Let the master exit, which completes the stop for systemd. This process continues. */
void master_dismiss(void);

int hand_over_run(const struct args *args);
