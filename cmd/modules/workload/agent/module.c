#include "cmd/agent/state/module.h"

const struct agent_module workload_agent = {.name = "workload"};
