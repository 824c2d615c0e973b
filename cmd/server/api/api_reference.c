#include "cmd/server/api/api_reference.h"

#include "cmd/server/api/call/api_call.h"
#include "cmd/server/api/call/api_parameter.h"

static const char *const member_types[] = {
    [REQUEST_TEXT] = "string",   [REQUEST_LIST] = "list",         [REQUEST_BOOL] = "boolean",
    [REQUEST_COUNT] = "integer", [REQUEST_DURATION] = "duration", [REQUEST_OBJECT] = "object",
    [REQUEST_ARRAY] = "array",   [REQUEST_NUMBER] = "integer",    [REQUEST_TEXTS] = "array",
};

static void put_input(struct buf *out, const struct api_route *route)
{
    for (const char *const *name = route->query; name && *name; name++)
        buf_printf(out, "%s`%s`%s", name == route->query ? "Query: " : "", *name,
                   name[1] ? ", " : ". ");
    if (route->takes_documents)
        buf_adds(out, "Body: documents. ");
    for (const struct request_member *m = route->body; m && m->name; m++)
        buf_printf(out, "%s`%s` (%s%s)%s", m == route->body ? "Body: " : "", m->name,
                   member_types[m->type], m->is_required ? ", required" : "",
                   m[1].name ? ", " : ". ");
}

void api_reference(const struct api_route *routes, struct buf *out)
{
    buf_adds(out, "\n## Server\n\n| Route | Role | Description | Input |\n|---|---|---|---|\n");
    for (const struct api_route *route = routes; route->method; route++) {
        buf_printf(out, "| `%s %s` | %s | %s. ", route->method, route->path,
                   access_name(route->access), route->summary);
        if (route->details)
            buf_printf(out, "%s ", route->details);
        buf_adds(out, "| ");
        put_input(out, route);
        buf_adds(out, "|\n");
    }
    buf_adds(out, "\n## Parameters\n\n| Name | Type | Meaning |\n|---|---|---|\n");
    for (const struct request_member *m = api_parameters; m->name; m++)
        buf_printf(out, "| `%s` | %s | %s |\n", m->name, member_types[m->type], m->about);
}
