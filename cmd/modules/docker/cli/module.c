#include "cmd/cli/module.h"

const struct cli_module docker_cli = {.name = "docker"};
