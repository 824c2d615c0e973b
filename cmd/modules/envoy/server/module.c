#include "cmd/server/state/module.h"

const struct server_module envoy_server = {.name = "envoy"};
