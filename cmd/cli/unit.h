/* --start: enable and start a systemd unit of the package. */
#pragma once

#include "cmd/cli/command.h"

/* Refuse, before anything is changed, a --start that cannot work: the unit is not there, the caller
 * is not root, or the command works in other folders than the unit. Without --start, do nothing. */
int unit_check(const struct args *a, const char *unit, struct err *err) MUST_USE;

/* Enable the unit and wait until it is ready. `verb` is that of systemctl: "start", "restart" or
 * "reload-or-restart". */
int unit_start(const char *unit, const char *verb, struct err *err) MUST_USE;
/* Disable the unit and wait until it has stopped. */
int unit_stop(const char *unit, struct err *err) MUST_USE;
/* The same, but it stays enabled. */
int unit_pause(const char *unit, struct err *err) MUST_USE;
int unit_resume(const char *unit, struct err *err) MUST_USE;
