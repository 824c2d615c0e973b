#include "cmd/cli/module.h"

const struct cli_module kubernetes_cli = {.name = "kubernetes"};
