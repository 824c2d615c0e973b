/* weft consul check: lists what would be lost if Consul stopped. */
#include "cmd/cli/module.h"

extern const struct command consul_check_command;

const struct cli_module consul_cli = {
    .commands = &consul_check_command,
    .command_count = 1,
    .follows = "gossip rotate",
    .group = "hosts",
};
