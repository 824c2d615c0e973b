#include "cmd/cli/module.h"

const struct cli_module consul_cli = {.name = "consul"};
