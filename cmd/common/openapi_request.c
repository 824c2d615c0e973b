#include "cmd/common/openapi_request.h"

#include "mesh/document/json_schema.h"

static void write_object(struct openapi *o, const struct request_member *members,
                         const struct node *shapes, bool only_reads);

static void write_description(struct openapi *o, const struct request_member *m)
{
    struct str text = str_from(m->about);

    if (m->if_empty)
        text = arena_printf(&o->arena, "%.*s%sIf it is empty, %s, and the response warns.",
                            STR_ARG(text), text.n ? " " : "", m->if_empty);
    json_str_if(&o->writer, "description", text);
}

static void write_list(struct json_writer *w)
{
    json_cstr(w, "type", "array");
    json_int(w, "minItems", 1);
    json_object(w, "items");
    json_cstr(w, "type", "string");
    json_int(w, "minLength", 1);
    json_end(w);
}

static void write_container(struct openapi *o, const struct request_member *m,
                            const struct node *shape)
{
    if (shape) {
        openapi_write_shape(o, shape);
    } else if (m->items) {
        json_cstr(&o->writer, "type", "array");
        json_object(&o->writer, "items");
        write_object(o, m->items, NULL, false);
        json_end(&o->writer);
    }
}

static void write_type(struct openapi *o, const struct request_member *m, const struct node *shape,
                       bool only_reads)
{
    struct json_writer *w = &o->writer;

    switch (m->type) {
    case REQUEST_TEXT:
        json_cstr(w, "type", "string");
        if (!request_accepts_empty(m) && (m->is_required || !only_reads))
            json_int(w, "minLength", 1);
        break;
    case REQUEST_LIST:
    case REQUEST_TEXTS:
        write_list(w);
        break;
    case REQUEST_BOOL:
        json_cstr(w, "type", "boolean");
        break;
    case REQUEST_COUNT:
        json_schema_write_openapi_type(w, STR("integer"));
        json_int(w, "minimum", 1);
        json_int(w, "maximum", m->max);
        break;
    case REQUEST_NUMBER:
        json_schema_write_openapi_type(w, STR("integer"));
        json_int(w, "minimum", 0);
        break;
    case REQUEST_DURATION:
        json_cstr(w, "type", "string");
        json_cstr(w, "example", "1h");
        break;
    case REQUEST_OBJECT:
    case REQUEST_ARRAY:
        write_container(o, m, shape);
        break;
    }
}

/* ---- parameters ---- */

static void write_parameter(struct openapi *o, const struct request_member *m, const char *place,
                            bool only_reads)
{
    struct json_writer *w = &o->writer;

    json_object(w, NULL);
    json_cstr(w, "name", m->name);
    json_cstr(w, "in", place);
    json_flag(w, "required", m->is_required);
    json_flag(w, "allowEmptyValue", request_accepts_empty(m));
    write_description(o, m);
    json_object(w, "schema");
    write_type(o, m, NULL, only_reads);
    json_end(w);
    json_end(w);
}

void openapi_write_path_parameter(struct openapi *o, const struct request_member *m)
{
    const struct request_member segment = {m->name, m->type, .is_required = true,
                                           .about = m->about};

    write_parameter(o, &segment, "path", false);
}

void openapi_write_query_parameter(struct openapi *o, const struct request_member *m,
                                   bool only_reads)
{
    write_parameter(o, m, "query", only_reads);
}

/* ---- bodies ---- */

static void write_object(struct openapi *o, const struct request_member *members,
                         const struct node *shapes, bool only_reads)
{
    struct node *required = node_new(&o->arena, NODE_LIST);
    struct json_writer *w = &o->writer;

    json_cstr(w, "type", "object");
    json_bool(w, "additionalProperties", false);
    for (const struct request_member *m = members; m->name; m++) {
        if (m->is_required)
            node_append(required, node_string(&o->arena, str_from(m->name)));
    }
    if (required->first)
        json_node(w, "required", required);
    json_object(w, "properties");
    for (const struct request_member *m = members; m->name; m++) {
        json_object(w, m->name);
        write_description(o, m);
        write_type(o, m, node_get(shapes, str_from(m->name)), only_reads);
        json_end(w);
    }
    json_end(w);
}

void openapi_write_component(struct openapi *o, const char *name,
                             const struct request_member *members)
{
    json_object(&o->writer, name);
    write_object(o, members, NULL, false);
    json_end(&o->writer);
}

void openapi_write_members(struct openapi *o, const struct request_member *members,
                           const struct node *entry, bool only_reads)
{
    struct json_writer *w = &o->writer;
    const unsigned depth = w->depth;

    json_object(w, "requestBody");
    json_object(w, "content");
    json_object(w, "application/json");
    json_object(w, "schema");
    write_object(o, members, node_get(entry, STR("members")), only_reads);
    while (w->depth > depth)
        json_end(w);
}
