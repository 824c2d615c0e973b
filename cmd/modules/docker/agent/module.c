#include "cmd/agent/state/module.h"

const struct agent_module docker_agent = {.name = "docker"};
