/* weft explain FLAG: what the response flags of an access log mean. */
#pragma once

#include "cmd/cli/command.h"

/* Returns an exit code, or -1 if the argument is no list of response flags. */
int explain_flag_run(const struct args *a);
