#include "cmd/cli/module.h"

const struct cli_module deploy_cli = {.name = "deploy"};
