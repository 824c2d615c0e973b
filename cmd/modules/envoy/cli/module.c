#include "cmd/cli/module.h"

const struct cli_module envoy_cli = {.name = "envoy"};
