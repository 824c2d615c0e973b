/* The column "proxy" of the table of modules. */
#include "cmd/modules/table.h"
#include "proxy/module.h"

#define COLUMN(each, name, agent, server, cli, documents, proxy)                                   \
    proxy(each, proxy_module, name##_proxy)

MODULES(DECLARATIONS)

const struct proxy_module *const proxy_modules[] = {MODULES(ADDRESSES) NULL};

_Static_assert(COUNT(proxy_modules) <= PROXY_MODULES_MAX + 1, "raise PROXY_MODULES_MAX");
