/* Shows as whom the programs of this host call, and writes that to identity.ini where services.d
 * does not show it (cmd/agent/state/default_caller.h). The agent may not write its own settings. */
#pragma once

#include "cmd/cli/command.h"

/* Call this after a change of the services. Without `always_tells`, it prints only if it writes the
 * file. A user who may not write it is left with the note of `weft status`. */
void identity_file_update(const struct args *a, bool always_tells);
/* Print a line about a value of calls_as. */
void identity_file_print(const char *prefix, struct str calls_as);
