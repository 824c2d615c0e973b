#include "cmd/cli/module.h"

const struct cli_module workload_cli = {.name = "workload"};
