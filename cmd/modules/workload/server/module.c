#include "cmd/server/state/module.h"

const struct server_module workload_server = {.name = "workload"};
