#include "mesh/document/json_schema.h"

#include <ctype.h>
#include <string.h>

#include "mesh/format/json_writer.h"
#include "mesh/kinds/kinds.h"
#include "mesh/kinds/virtual_service.h"

struct out {
    struct json_writer *w;
    enum json_schema_dialect dialect;
};

static bool is_accepted(enum field_status status)
{
    return status == FIELD_BUILT || status == FIELD_DEPRECATED;
}

void json_schema_write_openapi_type(struct json_writer *w, struct str type)
{
    json_str(w, "type", type);
    if (str_eq(type, STR("integer")))
        json_cstr(w, "format", "int64");
    else if (str_eq(type, STR("number")))
        json_cstr(w, "format", "double");
}

/* In a document, null is the same as an absent field. */
static void write_type(const struct out *o, const char *type, bool may_be_null)
{
    if (o->dialect == JSON_SCHEMA_OPENAPI_3_0) {
        json_schema_write_openapi_type(o->w, str_from(type));
        json_flag(o->w, "nullable", may_be_null);
    } else if (may_be_null) {
        json_array(o->w, "type");
        json_cstr(o->w, NULL, type);
        json_cstr(o->w, NULL, "null");
        json_end(o->w);
    } else {
        json_cstr(o->w, "type", type);
    }
}

/* Generators of clients take an object without this for an empty one. */
static void write_open(const struct out *o)
{
    json_flag(o->w, "additionalProperties", o->dialect == JSON_SCHEMA_OPENAPI_3_0);
}

static void write_plain(const struct out *o, const char *name, const char *type)
{
    json_object(o->w, name);
    write_type(o, type, true);
    json_end(o->w);
}

/* ---- values ---- */

static void write_number(const struct out *o, const struct field *f, bool may_be_null)
{
    bool takes_zero = (f->flags & FIELD_ZERO_IS_DEFAULT) && f->min > 0;

    write_type(o, f->type == FIELD_DOUBLE ? "number" : "integer", may_be_null);
    if (f->flags & FIELD_BOUNDED) {
        json_int(o->w, "minimum", takes_zero ? 0 : f->min);
        json_int(o->w, "maximum", f->max);
    } else if (f->type != FIELD_INT32 && f->type != FIELD_DOUBLE) {
        json_int(o->w, "minimum", 0);
    }
}

static void write_enum(const struct out *o, const struct field_value *values)
{
    json_array(o->w, "enum");
    for (const struct field_value *v = values; v->name; v++) {
        if (is_accepted(v->status))
            json_cstr(o->w, NULL, v->name);
    }
    json_null(o->w, NULL);
    json_end(o->w);
}

/* Editors complete from the enum; the pattern takes the same words in any case. */
static void write_words(const struct out *o, const struct field_value *values)
{
    struct buf pattern;

    buf_init(&pattern, SIZE_MAX);
    for (const struct field_value *v = values; v->name; v++) {
        if (!is_accepted(v->status))
            continue;
        buf_adds(&pattern, pattern.n ? "|" : "");
        for (const char *c = v->name; *c; c++)
            buf_printf(&pattern, "[%c%c]", toupper((unsigned char)*c), tolower((unsigned char)*c));
    }
    json_array(o->w, "anyOf");
    json_object(o->w, NULL);
    write_enum(o, values);
    json_end(o->w);
    json_object(o->w, NULL);
    json_strf(o->w, "pattern", "^(%.*s)?$", STR_ARG(buf_str(&pattern)));
    json_end(o->w);
    json_end(o->w);
    buf_done(&pattern);
}

/* ---- messages ---- */

static void write_message(const struct out *o, const struct schema *s, bool may_be_null);

/* The schema of an item of a list, or of a value of a map. */
static void write_element(const struct out *o, const char *name, const struct field *f)
{
    bool is_list = strcmp(name, "items") == 0;

    json_object(o->w, name);
    if (f->type == FIELD_MATCHES || f->type == FIELD_MATCH_MAP)
        write_message(o, &string_match_schema, false);
    else if (f->message)
        write_message(o, f->message, !is_list);
    else if (f->type == FIELD_UINT32S || f->type == FIELD_NUMBERS)
        write_number(o, f, false);
    else
        write_type(o, "string", false);
    json_end(o->w);
}

static void write_field(const struct out *o, const struct field *f)
{
    switch (f->type) {
    case FIELD_STRING:
    case FIELD_BYTES:
    case FIELD_SWITCH:
    case FIELD_TEXT:
    case FIELD_IP:
    case FIELD_ADDRESS:
        write_type(o, "string", true);
        break;
    case FIELD_DURATION:
        write_type(o, "string", true);
        json_cstr(o->w, "pattern", "^[+-]?(0|([0-9.]+[^0-9. ]{1,2})+)$");
        break;
    case FIELD_WORD:
        write_type(o, "string", true);
        write_words(o, f->values);
        break;
    case FIELD_ENUM:
        write_type(o, "string", true);
        write_enum(o, f->values);
        break;
    case FIELD_BOOL:
        write_type(o, "boolean", true);
        break;
    case FIELD_INT32:
    case FIELD_UINT32:
    case FIELD_UINT64:
    case FIELD_PORT:
    case FIELD_DOUBLE:
        write_number(o, f, true);
        break;
    case FIELD_MATCH:
        write_message(o, &string_match_schema, true);
        break;
    case FIELD_MESSAGE:
    case FIELD_EMBED:
        write_message(o, f->message, true);
        break;
    case FIELD_STRINGS:
    case FIELD_UINT32S:
    case FIELD_MATCHES:
    case FIELD_MESSAGES:
        write_type(o, "array", true);
        json_uint(o->w, "maxItems", field_bound(f));
        write_element(o, "items", f);
        break;
    case FIELD_LABELS:
    case FIELD_NUMBERS:
    case FIELD_MATCH_MAP:
    case FIELD_MESSAGE_MAP:
    case FIELD_NAMED_MESSAGES:
        write_type(o, "object", true);
        json_uint(o->w, "maxProperties", field_bound(f));
        write_element(o, "additionalProperties", f);
        break;
    case FIELD_OBJECT:
        write_type(o, "object", true);
        write_open(o);
        break;
    case FIELD_ANY:
        break;
    }
}

static void write_required(const struct out *o, const struct schema *s)
{
    size_t count = 0;

    for (size_t i = 0; i < s->count; i++) {
        if (!(s->fields[i].flags & FIELD_REQUIRED))
            continue;
        if (count++ == 0)
            json_array(o->w, "required");
        json_cstr(o->w, NULL, s->fields[i].name);
    }
    if (count)
        json_end(o->w);
}

static bool exclude_each_other(const struct field *a, const struct field *b)
{
    return a->oneof && b->oneof && strcmp(a->oneof, b->oneof) == 0 && is_accepted(a->status) &&
           is_accepted(b->status);
}

static void write_exclusions(const struct out *o, const struct schema *s)
{
    size_t count = 0;

    for (size_t i = 0; i < s->count; i++) {
        for (size_t k = i + 1; k < s->count; k++) {
            if (!exclude_each_other(&s->fields[i], &s->fields[k]))
                continue;
            if (count++ == 0) {
                json_object(o->w, "not");
                json_cstr(o->w, "type", "object");
                json_array(o->w, "anyOf");
            }
            json_object(o->w, NULL);
            json_array(o->w, "required");
            json_cstr(o->w, NULL, s->fields[i].name);
            json_cstr(o->w, NULL, s->fields[k].name);
            json_end(o->w);
            json_end(o->w);
        }
    }
    if (count) {
        json_end(o->w);
        json_end(o->w);
    }
}

/* Do the names differ only in case and underscores? */
static bool is_same_identifier(const char *a, const char *b)
{
    for (;; a++, b++) {
        a += strspn(a, "_");
        b += strspn(b, "_");
        if (tolower((unsigned char)*a) != tolower((unsigned char)*b))
            return false;
        if (!*a)
            return true;
    }
}

/* Generators of clients would give an alias such as jwks_uri the identifier of its field. So
 * OpenAPI does not list it, and allows further members there, which a client then keeps. */
static bool is_unlisted_alias(const struct out *o, const struct schema *s, const struct field *f)
{
    if (o->dialect != JSON_SCHEMA_OPENAPI_3_0 || f->status != FIELD_DEPRECATED)
        return false;
    for (size_t i = 0; i < s->count; i++) {
        if (&s->fields[i] != f && is_same_identifier(s->fields[i].name, f->name))
            return true;
    }
    return false;
}

static void write_message(const struct out *o, const struct schema *s, bool may_be_null)
{
    bool has_unlisted = false;

    for (size_t i = 0; i < s->count; i++)
        has_unlisted |= is_unlisted_alias(o, s, &s->fields[i]);
    write_type(o, "object", may_be_null);
    json_bool(o->w, "additionalProperties", has_unlisted);
    write_required(o, s);
    if (o->dialect == JSON_SCHEMA_DRAFT_7) /* generators of clients cannot express these */
        write_exclusions(o, s);
    json_object(o->w, "properties");
    for (size_t i = 0; i < s->count; i++) {
        const struct field *f = &s->fields[i];

        if (!is_accepted(f->status) || is_unlisted_alias(o, s, f))
            continue;
        json_object(o->w, f->name);
        json_str_if(o->w, "description", str_from(f->meaning));
        json_flag(o->w, "deprecated", f->status == FIELD_DEPRECATED);
        write_field(o, f);
        json_end(o->w);
    }
    json_end(o->w);
}

/* ---- documents ---- */

static void write_names(const struct out *o, const char *name, const char *const *names)
{
    json_array(o->w, name);
    for (; *names; names++)
        json_cstr(o->w, NULL, *names);
    json_end(o->w);
}

static void write_constant(const struct out *o, const char *name, const char *value)
{
    json_object(o->w, name);
    json_cstr(o->w, "type", "string");
    write_names(o, "enum", (const char *const[]){value, NULL});
    json_end(o->w);
}

/* Other members are allowed, because exports from Kubernetes have more. */
static void write_metadata(const struct out *o)
{
    static const struct field maps[] = {
        {.name = "labels", .type = FIELD_LABELS},
        {.name = "annotations", .type = FIELD_LABELS, .flags = FIELD_FREE_KEYS},
    };

    json_object(o->w, "metadata");
    write_type(o, "object", false);
    write_open(o);
    write_names(o, "required", (const char *const[]){"name", NULL});
    json_object(o->w, "properties");
    write_plain(o, "name", "string");
    write_plain(o, "namespace", "string");
    write_plain(o, "resourceVersion", "string");
    write_plain(o, "creationTimestamp", "string");
    for (size_t i = 0; i < COUNT(maps); i++) {
        json_object(o->w, maps[i].name);
        write_field(o, &maps[i]);
        json_end(o->w);
    }
    json_end(o->w);
    json_end(o->w);
}

static void write_versions(struct json_writer *w, const struct kind *k)
{
    json_cstr(w, "type", "string");
    json_array(w, "enum");
    for (size_t i = 0; i < COUNT(k->versions) && k->versions[i]; i++)
        json_strf(w, NULL, "%s%s%s", k->group, *k->group ? "/" : "", k->versions[i]);
    json_end(w);
}

void json_schema_of_kind(struct json_writer *w, const struct kind *k,
                         enum json_schema_dialect dialect)
{
    const struct out o = {w, dialect};

    json_cstr(w, "title", k->name);
    json_cstr(w, "description", k->meaning);
    write_type(&o, "object", false);
    json_bool(w, "additionalProperties", false);
    write_names(&o, "required", (const char *const[]){"apiVersion", "kind", "metadata", NULL});
    json_object(w, "properties");
    json_object(w, "apiVersion");
    write_versions(w, k);
    json_end(w);
    write_constant(&o, "kind", kind_word(k));
    write_metadata(&o);
    json_object(w, "spec");
    if (k->spec)
        write_message(&o, k->spec, true);
    json_end(w);
    json_object(w, "status");
    json_end(w);
    json_end(w);
}

/* Of two kinds with one word, the one that is named so takes every apiVersion but those of the
 * other, so that a wrong one is reported. */
static void write_distinct_versions(struct json_writer *w, const struct kind *k)
{
    const struct kind *other = kind_namesake(k);

    if (!other)
        return;
    json_object(w, "apiVersion");
    if (!k->word)
        json_object(w, "not");
    write_versions(w, k->word ? k : other);
    if (!k->word)
        json_end(w);
    json_end(w);
}

/* With if and then, a validator reports the errors of the document's kind alone. */
static void begin_case(const struct out *o, const struct kind *k) /* NULL: a List */
{
    json_object(o->w, NULL);
    json_object(o->w, "if");
    write_names(o, "required", (const char *const[]){"kind", NULL});
    json_object(o->w, "properties");
    write_constant(o, "kind", k ? kind_word(k) : "List");
    if (k)
        write_distinct_versions(o->w, k);
    json_end(o->w);
    json_end(o->w);
    json_object(o->w, "then");
}

static void write_any_document(struct json_writer *w)
{
    const struct out o = {w, JSON_SCHEMA_DRAFT_7};
    const struct kind *k;

    json_cstr(w, "title", "A document of weft");
    write_type(&o, "object", false);
    write_names(&o, "required", (const char *const[]){"apiVersion", "kind", NULL});
    json_object(w, "properties");
    json_object(w, "kind");
    json_array(w, "enum");
    for (size_t i = 0; (k = kind_at(i)); i++) {
        if (is_accepted(k->status) && !k->word)
            json_cstr(w, NULL, k->name);
    }
    json_cstr(w, NULL, "List");
    json_end(w);
    json_end(w);
    json_end(w);
    json_array(w, "allOf");
    for (size_t i = 0; (k = kind_at(i)); i++) {
        if (!is_accepted(k->status))
            continue;
        begin_case(&o, k);
        json_schema_of_kind(w, k, JSON_SCHEMA_DRAFT_7);
        json_end(w);
        json_end(w);
    }
    begin_case(&o, NULL);
    json_object(w, "properties");
    json_object(w, "items");
    write_type(&o, "array", true);
    json_object(w, "items");
    json_cstr(w, "$ref", "#");
    while (w->depth > 1)
        json_end(w);
}

void json_schema_write(struct json_writer *w, const struct kind *k)
{
    json_object(w, NULL);
    json_cstr(w, "$schema", "http://json-schema.org/draft-07/schema#");
    if (k)
        json_schema_of_kind(w, k, JSON_SCHEMA_DRAFT_7);
    else
        write_any_document(w);
    json_end(w);
}
