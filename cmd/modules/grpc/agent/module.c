#include "cmd/agent/state/module.h"

const struct agent_module grpc_agent = {.name = "grpc"};
