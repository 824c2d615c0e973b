/* The commands weft gossip list, enable, disable and rotate. */
#pragma once

#include "cmd/cli/command.h"

extern const struct command gossip_commands[4];
