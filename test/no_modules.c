/* The empty table of make MODULES=none. */
#include "cmd/agent/config/module.h"
#include "cmd/cli/module.h"
#include "cmd/server/state/module.h"
#include "mesh/kinds/module.h"
#include "proxy/module.h"

#include <stddef.h>

const struct agent_module *const agent_modules[] = {NULL};
const struct server_module *const server_modules[] = {NULL};
const struct cli_module *const cli_modules[] = {NULL};
const struct document_module *const document_modules[] = {NULL};
const struct proxy_module *const proxy_modules[] = {NULL};
