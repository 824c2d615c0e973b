/* The column "cli" of the table of modules. */
#include "cmd/cli/module.h"
#include "cmd/modules/table.h"

#include <stddef.h>

#define DECLARE(part) extern const struct cli_module part;
#define ADDRESS(part) &part,

#define DECLARATIONS(name, agent, server, cli, documents, proxy) cli(DECLARE, name##_cli)
#define ADDRESSES(name, agent, server, cli, documents, proxy)    cli(ADDRESS, name##_cli)

MODULES(DECLARATIONS)

const struct cli_module *const cli_modules[] = {MODULES(ADDRESSES) NULL};
