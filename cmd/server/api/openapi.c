/* /v1/openapi.json: the API in OpenAPI 3.0, from the tables of routes, requests and kinds, and from
 * shapes.yaml. */
#include "cmd/cli/openapi.h"

#include <string.h>

#include "cmd/server/api/api.h"
#include "cmd/server/api/api_reference.h"
#include "mesh/base/limits.h"
#include "mesh/document/json_schema.h"
#include "mesh/kinds/kinds.h"

OPENAPI_SOURCE(api_shapes, "cmd/server/api/shapes.yaml");

static void write_typed(struct json_writer *w, const char *name, const char *type)
{
    json_object(w, name);
    json_schema_write_openapi_type(w, str_from(type));
    json_end(w);
}

/* ---- requests ---- */

static void write_parameter(struct json_writer *w, struct str name, bool is_in_path)
{
    const struct api_parameter *p = api_parameter_find(name);

    json_object(w, NULL);
    json_str(w, "name", name);
    json_cstr(w, "in", is_in_path ? "path" : "query");
    json_flag(w, "required", is_in_path);
    if (p)
        json_cstr(w, "description", p->description);
    write_typed(w, "schema", p ? p->type : "string");
    json_end(w);
}

static void write_parameters(struct json_writer *w, const struct api_route *route)
{
    struct str path = str_from(route->path), segment;

    while (str_next(&path, '/', &segment)) {
        if (str_starts(segment, STR("{")))
            write_parameter(w, str_sub(segment, 1, segment.n - 2), true);
    }
    for (const char *const *name = route->query; name && *name; name++)
        write_parameter(w, str_from(*name), false);
}

/* `shapes` has those of the objects and arrays. */
static void write_member(struct openapi *o, const struct request_member *m,
                         const struct node *shapes)
{
    const struct node *shape = node_get(shapes, str_from(m->name));
    struct json_writer *w = &o->writer;

    json_object(w, m->name);
    switch (m->type) {
    case REQUEST_TEXT:
        json_cstr(w, "type", "string");
        break;
    case REQUEST_LIST:
        json_cstr(w, "type", "array");
        json_int(w, "minItems", 1);
        write_typed(w, "items", "string");
        break;
    case REQUEST_BOOL:
        json_cstr(w, "type", "boolean");
        break;
    case REQUEST_COUNT:
        json_schema_write_openapi_type(w, STR("integer"));
        json_int(w, "minimum", 1);
        json_int(w, "maximum", m->max);
        break;
    case REQUEST_DURATION:
        json_cstr(w, "type", "string");
        json_cstr(w, "example", "1h");
        break;
    case REQUEST_OBJECT:
    case REQUEST_ARRAY:
        if (shape)
            openapi_write_shape(o, shape);
        break;
    }
    json_end(w);
}

static void write_body(struct openapi *o, const struct request_member *members,
                       const struct node *shapes)
{
    struct json_writer *w = &o->writer;
    const unsigned depth = w->depth;
    size_t required = 0;

    json_object(w, "requestBody");
    json_object(w, "content");
    json_object(w, "application/json");
    json_object(w, "schema");
    json_cstr(w, "type", "object");
    json_bool(w, "additionalProperties", false);
    for (const struct request_member *m = members; m->name; m++) {
        if (m->is_required && required++ == 0)
            json_array(w, "required");
        if (m->is_required)
            json_cstr(w, NULL, m->name);
    }
    if (required)
        json_end(w);
    json_object(w, "properties");
    for (const struct request_member *m = members; m->name; m++)
        write_member(o, m, shapes);
    while (w->depth > depth)
        json_end(w);
}

/* ---- operations ---- */

static void write_operation(struct openapi *o, const struct api_route *route)
{
    const struct node *entry = openapi_find(o, route->method, route->path);
    struct json_writer *w = &o->writer;

    openapi_begin_operation(o, route->method, route->path, str_from(route->summary),
                            route->details);
    json_cstr(w, "x-weft-role", access_name(route->access));
    if (route->access == ACCESS_AGENT || route->access == ACCESS_ANYONE) {
        json_array(w, "security");
        json_end(w);
    }
    json_array(w, "parameters");
    write_parameters(w, route);
    openapi_write_parameters(o, entry);
    json_end(w);
    if (route->body)
        write_body(o, route->body, node_get(entry, STR("members")));
    else
        openapi_write_body(o, entry);
    openapi_end_operation(o, entry);
}

static bool is_first_of_path(const struct api_route *routes, const struct api_route *route)
{
    const struct api_route *first = routes;

    while (strcmp(first->path, route->path) != 0)
        first++;
    return first == route;
}

static void write_paths(struct openapi *o, const struct api_route *routes)
{
    for (const struct api_route *first = routes; first->method; first++) {
        if (!is_first_of_path(routes, first))
            continue;
        json_object(&o->writer, first->path);
        for (const struct api_route *route = first; route->method; route++) {
            if (strcmp(route->path, first->path) == 0)
                write_operation(o, route);
        }
        json_end(&o->writer);
    }
}

/* ---- documents ---- */

static void write_documents(struct json_writer *w)
{
    const struct kind *k;

    json_object(w, "Document");
    json_array(w, "oneOf");
    for (size_t i = 0; (k = kind_at(i)); i++) {
        if (k->status != FIELD_BUILT)
            continue;
        json_object(w, NULL);
        json_strf(w, "$ref", "#/components/schemas/%s", k->name);
        json_end(w);
    }
    json_end(w);
    json_object(w, "discriminator");
    json_cstr(w, "propertyName", "kind");
    json_end(w);
    json_end(w);
    for (size_t i = 0; (k = kind_at(i)); i++) {
        if (k->status != FIELD_BUILT)
            continue;
        json_object(w, k->name);
        json_schema_of_kind(w, k, JSON_SCHEMA_OPENAPI_3_0);
        json_end(w);
    }
}

void api_write_openapi(const struct api_route *routes, struct buf *out)
{
    struct openapi o;

    openapi_begin(&o, api_shapes, out);
    write_paths(&o, routes);
    openapi_begin_components(&o);
    write_documents(&o.writer);
    openapi_end(&o);
}

void api_openapi(struct api_call *c)
{
    buf_init(&c->out, LIMIT_APPLY_BYTES);
    api_write_openapi(c->api->routes, &c->out);
    reply_json(c->r, 200, &c->out);
}
