#include "cmd/cli/module.h"

const struct cli_module console_cli = {.name = "console"};
