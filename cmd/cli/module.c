#include "cmd/cli/module.h"

#include "mesh/format/node.h"

const struct other_proxy *other_proxy_here(const struct args *a)
{
    for (const struct cli_module *const *m = cli_modules; *m; m++) {
        if ((*m)->proxy && (*m)->proxy->exists(a))
            return (*m)->proxy;
    }
    return NULL;
}

const struct other_proxy *other_proxy_of(const struct node *host)
{
    for (const struct cli_module *const *m = cli_modules; *m; m++) {
        if ((*m)->proxy && str_eq(node_text(host, "version"), str_from((*m)->proxy->version)))
            return (*m)->proxy;
    }
    return NULL;
}
