#include "cmd/server/state/module.h"

const struct server_module deploy_server = {.name = "deploy"};
