/* weft console: serves the web console on this machine, and relays its requests to the server. */
#include "cmd/cli/module.h"

extern const struct command console_command;

const struct cli_module console_cli = {
    .commands = &console_command,
    .command_count = 1,
    .follows = "analyze",
    .group = "diagnosis",
};
