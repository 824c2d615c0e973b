/* weft address and weft provider check. */
#pragma once

#include "cmd/cli/command.h"

extern const struct command provider_commands[2];
