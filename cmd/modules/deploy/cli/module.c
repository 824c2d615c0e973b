/* weft deploy: drains an instance, runs the command that replaces it, and checks the new one. */
#include "cmd/cli/module.h"
#include "cmd/modules/deploy/cli/deploy.h"

const struct cli_module deploy_cli = {
    .commands = &deploy_command,
    .command_count = 1,
    .follows = "heartbeat",
    .group = "services",
};
