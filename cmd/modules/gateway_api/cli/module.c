#include "cmd/cli/module.h"

const struct cli_module gateway_api_cli = {.name = "gateway_api"};
