#include "cmd/common/openapi.h"

#include <assert.h>
#include <ctype.h>
#include <string.h>

#include "mesh/base/version.h"
#include "mesh/document/json_schema.h"
#include "mesh/format/yaml.h"
#include "proxy/wire/http.h"

static void end_objects(struct json_writer *w, unsigned count)
{
    while (count-- > 0)
        json_end(w);
}

static void copy_members(struct json_writer *w, const struct node *map)
{
    for (const struct node *n = map ? map->first : NULL; n; n = n->next) {
        json_key(w, n->key);
        json_node(w, NULL, n);
    }
}

static struct str drop_end(struct str s, size_t n)
{
    return str_sub(s, 0, s.n - n);
}

/* Split "TYPE. Description". */
static struct str type_of(const struct node *shape, struct str *description)
{
    size_t at = shape->text.n;

    *description =
        str_find(shape->text, STR(". "), &at) ? str_sub(shape->text, at + 2, SIZE_MAX) : STR_NONE;
    return str_sub(shape->text, 0, description->n ? at : SIZE_MAX);
}

/* ---- types ---- */

static void write_type(struct openapi *o, struct str type);

static void write_inner_type(struct openapi *o, const char *name, struct str type)
{
    json_object(&o->writer, name);
    write_type(o, type);
    json_end(&o->writer);
}

static void write_choice(struct openapi *o, struct str words, bool is_of_types)
{
    struct str word;

    json_array(&o->writer, is_of_types ? "anyOf" : "enum");
    while (str_next(&words, '|', &word)) {
        if (is_of_types)
            write_inner_type(o, NULL, word);
        else
            json_str(&o->writer, NULL, word);
    }
    json_end(&o->writer);
}

static bool is_reference(struct str type)
{
    return type.n > 0 && isupper((unsigned char)type.p[0]) &&
           isalnum((unsigned char)type.p[type.n - 1]) && !str_has(type, '|');
}

static void write_type(struct openapi *o, struct str type)
{
    struct json_writer *w = &o->writer;

    if (str_starts(type, STR("(")) && str_ends(type, STR(")"))) {
        json_cstr(w, "type", "string");
        write_choice(o, str_sub(type, 1, type.n - 2), false);
    } else if (str_ends(type, STR("?"))) {
        write_type(o, drop_end(type, 1));
        json_bool(w, "nullable", true);
    } else if (str_ends(type, STR("[]"))) {
        json_cstr(w, "type", "array");
        write_inner_type(o, "items", drop_end(type, 2));
    } else if (str_ends(type, STR("{}"))) {
        json_cstr(w, "type", "object");
        write_inner_type(o, "additionalProperties", drop_end(type, 2));
    } else if (str_has(type, '|')) {
        write_choice(o, type, true);
    } else if (is_reference(type)) {
        json_strf(w, "$ref", "#/components/schemas/%.*s", STR_ARG(type));
        if (!node_list_has(o->used, type))
            node_append(o->used, node_string(&o->arena, type));
    } else if (str_eq(type, STR("time"))) {
        json_cstr(w, "type", "string");
        json_cstr(w, "format", "date-time");
    } else if (!str_eq(type, STR("any"))) {
        json_schema_write_openapi_type(w, type);
    }
}

/* ---- shapes ---- */

static void write_inner_shape(struct openapi *o, struct str name, const struct node *shape)
{
    json_key(&o->writer, name);
    json_object(&o->writer, NULL);
    openapi_write_shape(o, shape);
    json_end(&o->writer);
}

/* Take the next name from a key such as "id name address?". */
static bool next_name(struct str *names, struct str *name, bool *is_required)
{
    if (!str_next(names, ' ', name))
        return false;
    *is_required = !str_ends(*name, STR("?"));
    *name = drop_end(*name, !*is_required);
    return true;
}

static void write_properties(struct openapi *o, const struct node *map, struct node *required)
{
    for (const struct node *n = map->first; n; n = n->next) {
        struct str names = n->key, name;
        bool is_required;

        if (str_eq(names, STR("(with)"))) {
            const struct node *other = node_get(o->source, n->text);

            assert(other);
            write_properties(o, other, required);
        }
        while (!str_starts(n->key, STR("(")) && next_name(&names, &name, &is_required)) {
            write_inner_shape(o, name, n);
            if (is_required)
                node_append(required, node_string(&o->arena, name));
        }
    }
}

static void write_object(struct openapi *o, const struct node *map)
{
    const struct node *others = node_get(map, STR("(others)"));
    struct node *required = node_new(&o->arena, NODE_LIST);
    struct json_writer *w = &o->writer;

    json_str_if(w, "description", node_text(map, "(about)"));
    json_cstr(w, "type", "object");
    json_flag(w, "nullable", node_is_true(map, "(nullable)"));
    json_object(w, "properties");
    write_properties(o, map, required);
    json_end(w);
    if (required->count > 0)
        json_node(w, "required", required);
    if (others)
        write_inner_shape(o, STR("additionalProperties"), others);
}

void openapi_write_shape(struct openapi *o, const struct node *shape)
{
    struct json_writer *w = &o->writer;
    struct str description, type = type_of(shape, &description);

    json_str_if(w, "description", description);
    if (shape->kind == NODE_MAP) {
        write_object(o, shape);
    } else if (shape->kind == NODE_LIST) {
        json_cstr(w, "type", "array");
        write_inner_shape(o, STR("items"), shape->first);
    } else if (description.n > 0 && is_reference(type)) { /* $ref may have no siblings */
        json_array(w, "allOf");
        write_inner_type(o, NULL, type);
        json_end(w);
    } else {
        write_type(o, type);
    }
}

/* ---- operations ---- */

/* A NULL shape is any content. Generated clients read only text/ and JSON into a string. */
static void write_media_type(struct openapi *o, struct str media_type, const struct node *shape)
{
    json_key(&o->writer, media_type);
    json_object(&o->writer, NULL);
    if (shape) {
        write_inner_shape(o, STR("schema"), shape);
    } else {
        json_object(&o->writer, "schema");
        json_cstr(&o->writer, "type", "string");
        if (!str_starts(media_type, STR("text/")))
            json_cstr(&o->writer, "format", "binary");
        json_end(&o->writer);
    }
    json_end(&o->writer);
}

static void write_content(struct openapi *o, const struct node *body, const char *description)
{
    struct str own, type = type_of(body, &own);

    json_str_if(&o->writer, "description", own.n > 0 ? own : str_from(description));
    if (str_eq(type, STR("none")))
        return;
    json_object(&o->writer, "content");
    if (str_has(type, '/')) {
        write_media_type(o, type, NULL);
    } else if (body->first && str_has(body->first->key, '/')) {
        for (const struct node *n = body->first; n; n = n->next) {
            for (struct str types = n->key; str_next(&types, ' ', &type);)
                write_media_type(o, type, n);
        }
    } else {
        write_media_type(o, STR("application/json"),
                         own.n > 0 ? node_string(&o->arena, type) : body);
    }
    json_end(&o->writer);
}

const struct node *openapi_find(struct openapi *o, const char *method, const char *path)
{
    return node_get(o->source, arena_printf(&o->arena, "%s %s", method, path));
}

/* "POST /v1/hosts/{host}/eject" is postV1HostsHostEject. */
static struct str operation_id(struct arena *a, struct str method, const char *path)
{
    char *id = arena_alloc(a, method.n + strlen(path));
    size_t n = method.n;

    memcpy(id, method.p, n);
    for (const char *c = path + 1; *c; c++) {
        if (isalnum((unsigned char)*c))
            id[n++] = isalnum((unsigned char)c[-1]) ? *c : (char)toupper((unsigned char)*c);
    }
    return (struct str){id, n};
}

void openapi_begin_operation(struct openapi *o, const char *method, const char *path,
                             struct str summary, const char *description)
{
    const struct str name = arena_lower(&o->arena, str_from(method));
    struct json_writer *w = &o->writer;

    json_object(w, name.p);
    json_str(w, "operationId", operation_id(&o->arena, name, path));
    json_str(w, "summary", summary);
    json_str_if(w, "description", str_from(description));
}

void openapi_write_parameters(struct openapi *o, const struct node *entry)
{
    static const char *const places[] = {"query", "header"};
    struct json_writer *w = &o->writer;

    for (size_t i = 0; i < COUNT(places); i++) {
        for (const struct node *n = node_first(entry, places[i]); n; n = n->next) {
            struct str description, type = type_of(n, &description), names = n->key, name;
            bool is_required;

            while (next_name(&names, &name, &is_required)) {
                json_object(w, NULL);
                json_str(w, "name", name);
                json_cstr(w, "in", places[i]);
                json_flag(w, "required", is_required);
                json_str_if(w, "description", description);
                write_inner_type(o, "schema", type);
                json_end(w);
            }
        }
    }
}

void openapi_write_body(struct openapi *o, const struct node *entry)
{
    const struct node *required = node_get(entry, STR("body"));
    const struct node *body = required ? required : node_get(entry, STR("body?"));

    if (!body)
        return;
    json_object(&o->writer, "requestBody");
    json_flag(&o->writer, "required", required != NULL);
    write_content(o, body, NULL);
    json_end(&o->writer);
}

void openapi_end_operation(struct openapi *o, const struct node *entry)
{
    static const char *const errors[] = {"4XX", "5XX"};
    struct json_writer *w = &o->writer;
    uint64_t status;

    json_object(w, "responses");
    for (const struct node *n = entry ? entry->first : NULL; n; n = n->next) {
        if (!str_uint(n->key, 100, 599, &status))
            continue;
        json_key(w, n->key);
        json_object(w, NULL);
        write_content(o, n, http_reason((unsigned)status));
        json_end(w);
    }
    for (size_t i = 0; i < COUNT(errors); i++) {
        json_object(w, errors[i]);
        json_cstr(w, "$ref", "#/components/responses/Error");
        json_end(w);
    }
    end_objects(w, 2);
}

/* ---- the whole ---- */

void openapi_begin(struct openapi *o, const char *source, struct buf *out)
{
    struct node_document *document = NULL;
    struct json_writer *w = &o->writer;
    struct findings findings;
    int rc;

    *o = (struct openapi){.writer = json_writer(out)};
    arena_init(&o->arena);
    findings_init(&findings, &o->arena);
    rc = yaml_parse(str_from(source), STR("shapes.yaml"), &o->arena, &document, &findings);
    assert(rc == 0 && document);
    o->source = document->root;
    o->used = node_new(&o->arena, NODE_LIST);
    w->indent = 1;
    json_object(w, NULL);
    json_cstr(w, "openapi", "3.0.3");
    json_object(w, "info");
    copy_members(w, node_get(o->source, STR("(info)")));
    json_cstr(w, "version", WEFT_VERSION);
    json_end(w);
    copy_members(w, node_get(o->source, STR("(top)")));
    json_object(w, "paths");
}

void openapi_begin_components(struct openapi *o)
{
    struct json_writer *w = &o->writer;

    json_end(w);
    json_object(w, "components");
    copy_members(w, node_get(o->source, STR("(components)")));
    json_object(w, "responses");
    json_object(w, "Error");
    write_content(o, node_get(o->source, STR("(errors)")),
                  "The request was refused or has failed.");
    end_objects(w, 2);
    json_object(w, "schemas");
    for (const struct node *n = o->used->first; n; n = n->next) { /* the list grows meanwhile */
        const struct node *shape = node_get(o->source, n->text);

        if (shape)
            write_inner_shape(o, n->text, shape);
    }
}

void openapi_end(struct openapi *o)
{
    end_objects(&o->writer, 3);
    arena_done(&o->arena);
}
