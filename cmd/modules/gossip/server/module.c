#include "cmd/server/state/module.h"

const struct server_module gossip_server = {.name = "gossip"};
