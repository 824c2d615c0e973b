#include "cmd/cli/module.h"

const struct cli_module traffic_cli = {.name = "traffic"};
