#include "cmd/agent/state/module.h"

const struct agent_module gossip_agent = {.name = "gossip"};
