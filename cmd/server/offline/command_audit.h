/* The audit row of a command that works on the state folder without the server's API. */
#pragma once

#include "cmd/server/state/settings.h"

/* Leave the row in the spool of `state_dir`. The command has done its work by then, so a failure is
 * only printed. */
void command_audit(const struct server_settings *s, const char *state_dir, const char *action,
                   struct str object, struct str message);
/* Have a running server collect the row. Any other does so when it starts. */
void command_audit_announce(const struct server_settings *s);
