#include "cmd/server/state/module.h"

const struct server_module acme_server = {.name = "acme"};
