/* `weft leave`: the opposite of `weft join`. */
#pragma once

#include "cmd/cli/command.h"

int leave_run(const struct args *a);
