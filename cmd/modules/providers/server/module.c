#include "cmd/server/state/module.h"

const struct server_module providers_server = {.name = "providers"};
