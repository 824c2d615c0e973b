#include "cmd/cli/module.h"

const struct cli_module providers_cli = {.name = "providers"};
