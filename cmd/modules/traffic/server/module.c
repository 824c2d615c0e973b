#include "cmd/server/state/module.h"

const struct server_module traffic_server = {.name = "traffic"};
