/* Joins the routes of the core and of the modules, once, so that a request searches one table. */
#include <string.h>

#include "cmd/server/api/api.h"
#include "cmd/server/state/module.h"
#include "mesh/base/bounded.h"
#include "mesh/base/mem.h"

static void add_row(const struct api_route *route, struct api_route **all, size_t *count)
{
    const size_t room = *count + 1;

    *all = mem_realloc(*all, room * sizeof(*route));
    NEXT_SLOT(*all, *count, room) = *route;
}

struct api_route *api_routes_new(void)
{
    const struct api_route *core = api_routes;
    struct api_route *all = NULL;
    size_t count = 0;

    for (; !strstr(core->path, "{kind}"); core++) /* it would match the paths of modules */
        add_row(core, &all, &count);
    for (const struct server_module *const *m = server_modules; *m; m++) {
        for (const struct api_route *route = (*m)->routes; route && route->method; route++)
            add_row(route, &all, &count);
    }
    do
        add_row(core, &all, &count);
    while (core++->method);
    return all;
}
