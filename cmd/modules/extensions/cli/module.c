#include "cmd/cli/module.h"

const struct cli_module extensions_cli = {.name = "extensions"};
