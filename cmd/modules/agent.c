/* The column "agent" of the table of modules. */
#include "cmd/agent/config/module.h"
#include "cmd/modules/table.h"

#define COLUMN(each, name, agent, server, cli, documents, proxy)                                   \
    agent(each, agent_module, name##_agent)

MODULES(DECLARATIONS)

const struct agent_module *const agent_modules[] = {MODULES(ADDRESSES) NULL};
