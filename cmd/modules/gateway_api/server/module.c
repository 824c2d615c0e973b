#include "cmd/server/state/module.h"

const struct server_module gateway_api_server = {.name = "gateway_api"};
