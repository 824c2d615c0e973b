/* The column "cli" of the table of modules. */
#include "cmd/cli/module.h"
#include "cmd/modules/table.h"

#define COLUMN(each, name, agent, server, cli, documents, proxy) cli(each, cli_module, name##_cli)

MODULES(DECLARATIONS)

const struct cli_module *const cli_modules[] = {MODULES(ADDRESSES) NULL};
