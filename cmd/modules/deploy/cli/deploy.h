/* `weft deploy`. The agent takes all steps but one (deploys.h): the command runs
 * here, with the caller's account, environment and terminal. */
#pragma once

#include "cmd/cli/command.h"

extern const struct command deploy_command;
