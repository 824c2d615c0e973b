#include "mesh/document/copy.h"

#include <string.h>

#include "mesh/document/decode.h"
#include "mesh/expr/match.h"
#include "mesh/kinds/common.h"
#include "mesh/kinds/kinds.h"
#include "mesh/kinds/virtual_service.h"

static const struct node written = {.kind = NODE_MAP};

static void copy_members(const struct schema *s, void *message, struct arena *a);

static void *copy_bytes(const void *from, size_t bytes, struct arena *a)
{
    return from && bytes ? memcpy(arena_alloc(a, bytes), from, bytes) : NULL;
}

/* These functions fix up a shallow copy in place, whose pointers still lead into the original. */
static void copy_str(struct str *s, struct arena *a)
{
    if (s->n)
        *s = arena_str(a, *s);
}

static void copy_labels(struct labels *l, struct arena *a)
{
    l->items = copy_bytes(l->items, l->count * sizeof(*l->items), a);
    for (size_t i = 0; i < l->count; i++) {
        copy_str(&l->items[i].key, a);
        copy_str(&l->items[i].value, a);
    }
}

size_t field_entry_size(const struct field *f)
{
    switch (f->type) {
    case FIELD_STRINGS:
        return sizeof(struct str);
    case FIELD_UINT32S:
        return sizeof(uint32_t);
    case FIELD_MATCHES:
        return sizeof(struct match_string);
    case FIELD_NUMBERS:
        return sizeof(struct named_number);
    case FIELD_MATCH_MAP:
        return sizeof(struct named_match);
    case FIELD_MESSAGE_MAP:
        return 8 + f->message->size;
    case FIELD_NAMED_MESSAGES:
        return sizeof(struct str) + f->message->size;
    default:
        return f->message->size;
    }
}

static void copy_element(const struct field *f, char *at, struct arena *a)
{
    switch (f->type) {
    case FIELD_STRINGS:
    case FIELD_NUMBERS: /* begins with its key */
        copy_str((struct str *)(void *)at, a);
        break;
    case FIELD_UINT32S:
        break;
    case FIELD_MATCHES:
        copy_str(&((struct match_string *)(void *)at)->text, a);
        break;
    case FIELD_MATCH_MAP:
        copy_str(&((struct named_match *)(void *)at)->key, a);
        copy_str(&((struct named_match *)(void *)at)->value.text, a);
        break;
    case FIELD_MESSAGE_MAP:
        copy_members(f->message, at + 8, a);
        break;
    case FIELD_NAMED_MESSAGES:
        copy_str((struct str *)(void *)at, a);
        copy_members(f->message, at + sizeof(struct str), a);
        break;
    default:
        copy_members(f->message, at, a);
    }
}

static void copy_list(const struct field *f, char **items, size_t count, struct arena *a)
{
    size_t size = field_entry_size(f);

    *items = copy_bytes(*items, count * size, a);
    for (size_t i = 0; i < count; i++)
        copy_element(f, *items + i * size, a);
}

static void copy_field(const struct field *f, char *message, struct arena *a)
{
    char *at = message + f->offset;
    char **items = (char **)(void *)at; /* of lists and pointers */

    switch (f->type) {
    case FIELD_STRING:
    case FIELD_WORD:
    case FIELD_BYTES:
        copy_str((struct str *)(void *)at, a);
        break;
    case FIELD_MATCH:
        copy_str(&((struct match_string *)(void *)at)->text, a);
        break;
    case FIELD_MESSAGE:
        *items = copy_bytes(*items, f->message->size, a);
        if (*items)
            copy_members(f->message, *items, a);
        break;
    case FIELD_EMBED:
        copy_members(f->message, at, a);
        break;
    case FIELD_STRINGS:
    case FIELD_UINT32S:
    case FIELD_MATCHES:
    case FIELD_MESSAGES:
    case FIELD_NUMBERS:
    case FIELD_MATCH_MAP:
    case FIELD_MESSAGE_MAP:
    case FIELD_NAMED_MESSAGES:
        copy_list(f, items, *(const size_t *)(const void *)(message + f->count_offset), a);
        break;
    case FIELD_LABELS:
        copy_labels((struct labels *)(void *)at, a);
        break;
    case FIELD_OBJECT:
        if (*items)
            *(const struct node **)(void *)at =
                node_copy(a, (const struct node *)(const void *)*items);
        break;
    case FIELD_TEXT:
        if (*items)
            *(const char **)(void *)at = arena_str(a, str_from(*items)).p;
        break;
    case FIELD_BOOL:
    case FIELD_INT32:
    case FIELD_UINT32:
    case FIELD_UINT64:
    case FIELD_DOUBLE:
    case FIELD_DURATION:
    case FIELD_ENUM:
    case FIELD_SWITCH:
    case FIELD_PORT:
    case FIELD_IP:
    case FIELD_ADDRESS:
    case FIELD_ANY:
        break;
    }
}

static void copy_members(const struct schema *s, void *message, struct arena *a)
{
    const struct node **node = message;

    if (*node)
        *node = &written;
    for (size_t i = 0; i < s->count; i++)
        copy_field(&s->fields[i], message, a);
    if (s->finish)
        s->finish(message, a);
}

struct object *object_copy(const struct object *o, struct arena *a)
{
    struct object *copy = ARENA_NEW(a, struct object);
    const struct schema *s = o->meta.kind->spec;

    copy->meta = o->meta;
    copy_str(&copy->meta.ns, a);
    copy_str(&copy->meta.name, a);
    copy_labels(&copy->meta.labels, a);
    copy_labels(&copy->meta.annotations, a);
    copy_str(&copy->meta.file, a);
    if (!s)
        return copy;
    copy->spec = copy_bytes(o->spec, s->size, a);
    copy_members(s, copy->spec, a);
    return copy;
}
