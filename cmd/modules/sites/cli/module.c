#include "cmd/cli/module.h"

const struct cli_module sites_cli = {.name = "sites"};
