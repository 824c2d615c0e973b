#include "cmd/agent/state/module.h"

const struct agent_module consul_agent = {.name = "consul"};
