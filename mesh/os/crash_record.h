/* Remembers how a daemon's processes have ended, so that the next one can report their crashes.
 *
 * The record is the file SOCKET.crashes, which is usually in /run, not on a disk. Each process
 * locks a slot of it, and empties the slot when it stops. A slot without a lock tells of a death:
 *
 *     the handler of crash.h has marked it                  the problem `crashed`
 *     systemd or the master was supervising the process     the problem
 *     the OOM killer has run since the process started      the problem
 *     none of these, as after an operator's kill -9         a note; the problem while it repeats
 *     it is from an earlier boot                            nothing
 *
 * Errors:    without the file the daemon runs, and logs a warning. A damaged slot counts as empty.
 * Threads:   one, except for the functions that a signal handler may call. No slot is waited for.
 * Limits:    CRASH_SLOTS.
 */
#pragma once

#include <sys/types.h>

#include "mesh/base/str.h"

/* Limit (Telemetry): Crashes and running processes that an agent or a server keeps count of.
 * If exceeded: The oldest crash is forgotten. */
#define CRASH_SLOTS      32u
#define CRASH_LINE_BYTES 944u
#define CRASH_REPORT_MS  3600000
#define CRASH_LOOP_KILLS 3u /* within CRASH_LOOP_MS */
#define CRASH_LOOP_MS    60000

/* Take a slot, and report earlier deaths. `daemon` is "agent" or "server". `is_supervised` says
 * that this is the main process of a unit. */
void crash_record_open(const char *socket, const char *daemon, bool is_supervised);
/* Report again, because another process of this daemon has ended. */
void crash_record_report(void);
/* This other process is about to be killed as part of a stop. */
void crash_record_forget(pid_t pid);
/* For the master, which has no slot: a signal has ended its child. */
void crash_record_killed(const char *socket, pid_t pid);

/* A signal handler may call these. They do nothing without a slot, as in a forked child. */
void crash_record_crashed(struct str line);
void crash_record_close(void);
