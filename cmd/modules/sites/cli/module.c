/* weft publish: serves a service as an HTTPS site. */
#include "cmd/cli/module.h"

extern const struct command publish_command;

const struct cli_module sites_cli = {
    .commands = &publish_command,
    .command_count = 1,
    .follows = "revert",
    .group = "changes",
};
