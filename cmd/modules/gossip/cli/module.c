#include "cmd/cli/module.h"

const struct cli_module gossip_cli = {.name = "gossip"};
