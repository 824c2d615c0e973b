/* The column "agent" of the table of modules. */
#include "cmd/agent/config/module.h"
#include "cmd/modules/table.h"

#include <stddef.h>

#define DECLARE(part) extern const struct agent_module part;
#define ADDRESS(part) &part,

#define DECLARATIONS(name, agent, server, cli, documents, proxy) agent(DECLARE, name##_agent)
#define ADDRESSES(name, agent, server, cli, documents, proxy)    agent(ADDRESS, name##_agent)

MODULES(DECLARATIONS)

const struct agent_module *const agent_modules[] = {MODULES(ADDRESSES) NULL};
