#include "cmd/agent/state/module.h"

const struct agent_module sites_agent = {.name = "sites"};
