/* The column "server" of the table of modules. */
#include "cmd/modules/table.h"
#include "cmd/server/state/module.h"

#include <stddef.h>

#define DECLARE(part) extern const struct server_module part;
#define ADDRESS(part) &part,

#define DECLARATIONS(name, agent, server, cli, documents, proxy) server(DECLARE, name##_server)
#define ADDRESSES(name, agent, server, cli, documents, proxy)    server(ADDRESS, name##_server)

MODULES(DECLARATIONS)

const struct server_module *const server_modules[] = {MODULES(ADDRESSES) NULL};

_Static_assert(COUNT(server_modules) <= SERVER_MODULES_MAX + 1, "raise SERVER_MODULES_MAX");
