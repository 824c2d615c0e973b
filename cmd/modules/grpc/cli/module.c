#include "cmd/cli/module.h"

const struct cli_module grpc_cli = {.name = "grpc"};
