/* Starts the user's programs, such as health checks and hooks, for a daemon that has a filter of
 * system calls (confine.h). They would inherit the filter and no_new_privs, and could then use
 * neither sudo nor ping.
 *
 * Flow:      before the daemon confines itself, it starts the launcher, a process without the
 *            filter. spawn_start() then passes each program with `is_users` to it. The program
 *            becomes a child of the daemon. The launcher ends when the daemon has.
 * Trust:     it starts any program, so only a daemon whose settings name programs has one. It has
 *            no capability, unless it runs as root.
 * Errors:    if it cannot start or has ended, a note says so, and programs start under the filter.
 * Threads:   launcher_start() before any other thread; launcher_spawn() in any.
 */
#pragma once

#include "mesh/os/spawn.h"

#define LAUNCHER_NAME   "weft-launcher" /* argv[0] */
#define LAUNCHER_ABSENT (-1)

void launcher_start(void);
pid_t launcher_pid(void); /* 0: there is none */
/* For spawn_start(). Returns 0, an error number, or LAUNCHER_ABSENT. */
int launcher_spawn(const struct spawn *s, pid_t *pid);

int launcher_main(void);
