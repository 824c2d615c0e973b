/* The column "server" of the table of modules. */
#include "cmd/modules/table.h"
#include "cmd/server/state/module.h"

#define COLUMN(each, name, agent, server, cli, documents, proxy)                                   \
    server(each, server_module, name##_server)

MODULES(DECLARATIONS)

const struct server_module *const server_modules[] = {MODULES(ADDRESSES) NULL};

_Static_assert(COUNT(server_modules) <= SERVER_MODULES_MAX + 1, "raise SERVER_MODULES_MAX");
