/* The binary form of a message. Every field of the tree is written, also with its default value: it
 * may be the member of a oneof. */
#include "cmd/modules/xds/msg.h"

#include "mesh/base/text.h"
#include "mesh/format/protobuf.h"

#define NS_PER_SECOND 1000000000u

enum form {
    FORM_TEXT,
    FORM_BYTES,
    FORM_VARINT,
    FORM_WRAPPED,
    FORM_DOUBLE,
    FORM_DURATION,
    FORM_STRUCT,
    FORM_ANY,
    FORM_ENUM,
    FORM_MESSAGE
};

/* A field of a message, or a value of an enum. */
struct wire_field {
    const char *name;
    uint16_t number;
    uint8_t form;
    bool is_map;        /* from strings to that form */
    enum msg_type type; /* FORM_ENUM, FORM_MESSAGE */
};

#define FIELD(name_, number_, form_) {.name = #name_, .number = (number_), .form = FORM_##form_}
#define MAP(name_, number_, form_)                                                                 \
    {.name = #name_, .number = (number_), .form = FORM_##form_, .is_map = true}
#define MESSAGE(name_, number_, type_)                                                             \
    {.name = #name_, .number = (number_), .form = FORM_MESSAGE, .type = MSG_##type_}
#define MAP_OF(name_, number_, type_)                                                              \
    {.name = #name_, .number = (number_), .form = FORM_MESSAGE, .type = MSG_##type_, .is_map = true}
#define ENUM(name_, number_, type_)                                                                \
    {.name = #name_, .number = (number_), .form = FORM_ENUM, .type = MSG_##type_}
#define VALUE(name_, number_) {.name = #name_, .number = (number_)}
#define TYPE(id, name, ...)                                                                        \
    {STR_INIT("type.googleapis.com/" name), (const struct wire_field[]){__VA_ARGS__{0}}},

static const struct {
    struct str url;
    const struct wire_field *fields; /* the last has no name */
} types[MSG_TYPES] = {
#include "cmd/modules/xds/messages.def"
};

struct str msg_type_url(enum msg_type type)
{
    return types[type].url;
}

static const struct wire_field *find_field(enum msg_type type, struct str name, struct err *err)
{
    for (const struct wire_field *f = types[type].fields; f->name; f++) {
        if (str_eq(name, str_from(f->name)))
            return f;
    }
    (void)err_set(err, ERR_UNSUPPORTED, "%s has no %.*s", str_cstr(types[type].url), STR_ARG(name));
    return NULL;
}

static void write_text(struct buf *out, uint32_t number, struct str text)
{
    if (text.n)
        protobuf_text(out, number, text);
    else
        protobuf_end(out, protobuf_begin(out, number));
}

static void write_varint(struct buf *out, uint32_t number, const struct node *n)
{
    uint64_t value;

    protobuf_varint(out, number,
                    str_uint(n->text, 0, UINT64_MAX, &value) ? value
                                                             : str_eq(n->text, STR("true")));
}

static void write_double(struct buf *out, uint32_t number, const struct node *n)
{
    uint64_t bits = 0;
    double value;

    if (str_double(n->text, &value))
        memcpy(&bits, &value, sizeof(bits));
    protobuf_fixed64(out, number, bits);
}

/* ---- google.protobuf.Struct ---- */

static void write_children(struct buf *out, const struct node *parent);

static void write_struct_value(struct buf *out, uint32_t number, const struct node *n)
{
    size_t at = protobuf_begin(out, number), inner;

    switch (n->kind) {
    case NODE_NULL:
        protobuf_varint(out, 1, 0);
        break;
    case NODE_NUMBER:
        write_double(out, 2, n);
        break;
    case NODE_STRING:
        write_text(out, 3, n->text);
        break;
    case NODE_BOOL:
        write_varint(out, 4, n);
        break;
    case NODE_MAP:
    case NODE_LIST:
        inner = protobuf_begin(out, n->kind == NODE_MAP ? 5 : 6);
        write_children(out, n);
        protobuf_end(out, inner);
        break;
    }
    protobuf_end(out, at);
}

/* Write the members of a Struct or the elements of a ListValue. */
static void write_children(struct buf *out, const struct node *parent)
{
    for (const struct node *n = parent->first; n; n = n->next) {
        size_t at;

        if (parent->kind == NODE_LIST) {
            write_struct_value(out, 1, n);
            continue;
        }
        at = protobuf_begin(out, 1);
        write_text(out, 1, n->key);
        write_struct_value(out, 2, n);
        protobuf_end(out, at);
    }
}

/* ---- fields ---- */

static int write_any(struct buf *out, const struct node *n, struct err *err)
{
    struct str url = node_text(n, "@type");
    enum msg_type type = 0;
    size_t at;
    int rc;

    if (n->count == 0)
        return 0;
    while (type < MSG_TYPES && !str_eq(types[type].url, url))
        type++;
    if (type == MSG_TYPES)
        return err_set(err, ERR_UNSUPPORTED, "%.*s has no type", STR_ARG(n->key));
    protobuf_text(out, 1, url);
    at = protobuf_begin(out, 2);
    rc = msg_encode(n, type, out, err);
    protobuf_end(out, at);
    return rc;
}

static int write_duration(struct buf *out, struct str text, struct err *err)
{
    int64_t ns;

    if (!str_duration(text, &ns))
        return err_set(err, ERR_INVALID, "%.*s is no duration", STR_ARG(text));
    protobuf_uint(out, 1, (uint64_t)ns / NS_PER_SECOND);
    protobuf_uint(out, 2, (uint64_t)ns % NS_PER_SECOND);
    return 0;
}

/* Forms that are written with their length. */
static int write_nested(struct buf *out, const struct wire_field *f, uint32_t number,
                        const struct node *n, struct err *err)
{
    size_t at = protobuf_begin(out, number);
    int rc = 0;

    if (f->form == FORM_MESSAGE && n->kind == NODE_NUMBER) /* of msg_encoded */
        buf_add(out, n->text);
    else if (f->form == FORM_MESSAGE)
        rc = msg_encode(n, f->type, out, err);
    else if (f->form == FORM_ANY)
        rc = write_any(out, n, err);
    else if (f->form == FORM_DURATION)
        rc = write_duration(out, n->text, err);
    else if (f->form == FORM_STRUCT)
        write_children(out, n);
    else if (f->form == FORM_WRAPPED)
        write_varint(out, 1, n);
    else if (!base64_decode(n->text, out))
        rc = err_set(err, ERR_INVALID, "%s is not base64", f->name);
    protobuf_end(out, at);
    return rc;
}

static int write_value(struct buf *out, const struct wire_field *f, uint32_t number,
                       const struct node *n, struct err *err)
{
    if (f->form == FORM_TEXT) {
        write_text(out, number, n->text);
    } else if (f->form == FORM_VARINT) {
        write_varint(out, number, n);
    } else if (f->form == FORM_DOUBLE) {
        write_double(out, number, n);
    } else if (f->form == FORM_ENUM) {
        const struct wire_field *value = find_field(f->type, n->text, err);

        if (!value)
            return -1;
        protobuf_varint(out, number, value->number);
    } else {
        return write_nested(out, f, number, n, err);
    }
    return 0;
}

static int write_entry(struct buf *out, const struct wire_field *f, const struct node *n,
                       struct err *err)
{
    size_t at = protobuf_begin(out, f->number);
    int rc;

    write_text(out, 1, n->key);
    rc = write_value(out, f, 2, n, err);
    protobuf_end(out, at);
    return rc;
}

static int write_field(struct buf *out, const struct wire_field *f, const struct node *n,
                       struct err *err)
{
    if (!f->is_map && n->kind != NODE_LIST)
        return write_value(out, f, f->number, n, err);
    for (const struct node *one = n->first; one; one = one->next) {
        if (f->is_map ? write_entry(out, f, one, err) : write_value(out, f, f->number, one, err))
            return -1;
    }
    return 0;
}

int msg_encode(const struct node *message, enum msg_type type, struct buf *out, struct err *err)
{
    for (const struct node *n = message->first; n; n = n->next) {
        const struct wire_field *f;

        if (str_eq(n->key, STR("@type")))
            continue;
        f = find_field(type, n->key, err);
        if (!f || write_field(out, f, n, err))
            return -1;
    }
    return 0;
}
