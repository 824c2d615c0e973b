#include "cmd/agent/state/module.h"

const struct agent_module deploy_agent = {.name = "deploy"};
