/* /v1/openapi.json: the API in OpenAPI 3.0, from the tables of routes, requests and kinds, and from
 * shapes.yaml. */
#include "cmd/common/openapi.h"

#include <string.h>

#include "cmd/common/openapi_request.h"
#include "cmd/server/api/api.h"
#include "cmd/server/api/api_reference.h"
#include "cmd/server/api/call/api_parameter.h"
#include "mesh/base/limits.h"
#include "mesh/document/json_schema.h"
#include "mesh/kinds/kinds.h"

OPENAPI_SOURCE(api_shapes, "cmd/server/api/shapes.yaml");

/* ---- requests ---- */

static void write_parameters(struct openapi *o, const struct api_route *route)
{
    struct str path = str_from(route->path), segment;

    while (str_next(&path, '/', &segment)) {
        if (str_starts(segment, STR("{")))
            openapi_write_path_parameter(o, api_parameter_find(str_sub(segment, 1, segment.n - 2)));
    }
    for (const char *const *name = route->query; name && *name; name++)
        openapi_write_query_parameter(o, api_parameter_find(str_from(*name)),
                                      api_only_reads(route));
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
    write_parameters(o, route);
    openapi_write_parameters(o, entry);
    json_end(w);
    if (route->body)
        openapi_write_members(o, route->body, entry, route->only_reads);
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

#define SCHEMAS "#/components/schemas/"

/* A discriminator reads one member. So `kind: Gateway` selects this schema, which then chooses
 * between the two kinds of that name by apiVersion. */
#define ANY_GATEWAY "AnyGateway"

static void write_choice(struct json_writer *w, const char *schema)
{
    json_object(w, NULL);
    json_strf(w, "$ref", SCHEMAS "%s", schema);
    json_end(w);
}

static void begin_mapping(struct json_writer *w, const char *member)
{
    json_object(w, "discriminator");
    json_cstr(w, "propertyName", member);
    json_object(w, "mapping");
}

static void end_mapping(struct json_writer *w)
{
    json_end(w);
    json_end(w);
}

/* The schema that `kind: NAME` selects; NULL if no document has that line. */
static const char *selected_schema(const struct kind *k)
{
    if (k->status != FIELD_BUILT || k->word)
        return NULL;
    return k->id == KIND_GATEWAY ? ANY_GATEWAY : k->name;
}

static void write_any_document(struct json_writer *w)
{
    const struct kind *k;

    json_object(w, "Document");
    json_array(w, "oneOf");
    for (size_t i = 0; (k = kind_at(i)); i++) {
        if (selected_schema(k))
            write_choice(w, selected_schema(k));
    }
    json_end(w);
    begin_mapping(w, "kind");
    for (size_t i = 0; (k = kind_at(i)); i++) {
        if (selected_schema(k))
            json_strf(w, k->name, SCHEMAS "%s", selected_schema(k));
    }
    end_mapping(w);
    json_end(w);
}

static void map_versions(struct json_writer *w, const struct kind *k, struct arena *a)
{
    for (size_t i = 0; i < COUNT(k->versions) && k->versions[i]; i++) {
        const struct str version = arena_printf(a, "%s/%s", k->group, k->versions[i]);

        json_strf(w, version.p, SCHEMAS "%s", k->name);
    }
}

static void write_any_gateway(struct json_writer *w, struct arena *a)
{
    const struct kind *gateways[] = {kind_get(KIND_GATEWAY), kind_namesake(kind_get(KIND_GATEWAY))};

    json_object(w, ANY_GATEWAY);
    json_cstr(w, "description", "The Gateway of Istio, or that of the Kubernetes Gateway API.");
    json_cstr(w, "type", "object");
    json_array(w, "oneOf");
    for (size_t i = 0; i < COUNT(gateways) && gateways[i]; i++)
        write_choice(w, gateways[i]->name);
    json_end(w);
    begin_mapping(w, "apiVersion");
    for (size_t i = 0; i < COUNT(gateways) && gateways[i]; i++)
        map_versions(w, gateways[i], a);
    end_mapping(w);
    json_end(w);
}

static void write_documents(struct json_writer *w, struct arena *a)
{
    const struct kind *k;

    write_any_document(w);
    write_any_gateway(w, a);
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
    for (const struct api_route *route = routes; route->method; route++) {
        if (route->body_name)
            openapi_write_component(&o, route->body_name, route->body);
    }
    write_documents(&o.writer, &o.arena);
    openapi_end(&o);
}

void api_openapi(struct api_call *c)
{
    buf_init(&c->out, LIMIT_APPLY_BYTES);
    api_write_openapi(c->api->routes, &c->out);
    reply_json(c->r, 200, &c->out);
}
