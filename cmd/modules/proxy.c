/* The column "proxy" of the table of modules. */
#include "cmd/modules/table.h"
#include "proxy/module.h"

#include <stddef.h>

#define DECLARE(part) extern const struct proxy_module part;
#define ADDRESS(part) &part,

#define DECLARATIONS(name, agent, server, cli, documents, proxy) proxy(DECLARE, name##_proxy)
#define ADDRESSES(name, agent, server, cli, documents, proxy)    proxy(ADDRESS, name##_proxy)

MODULES(DECLARATIONS)

const struct proxy_module *const proxy_modules[] = {MODULES(ADDRESSES) NULL};

_Static_assert(COUNT(proxy_modules) <= PROXY_MODULES_MAX + 1, "raise PROXY_MODULES_MAX");
