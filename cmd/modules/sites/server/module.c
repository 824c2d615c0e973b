#include "cmd/server/state/module.h"

const struct server_module sites_server = {.name = "sites"};
