#include "cmd/server/state/module.h"

const struct server_module console_server = {.name = "console"};
