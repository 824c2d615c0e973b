#include "cmd/modules/xds/msg.h"

#include "mesh/base/text.h"

struct msg msg_new(struct arena *a)
{
    return (struct msg){a, node_new(a, NODE_MAP)};
}

static struct node *member(struct msg m, struct str key, enum node_kind kind)
{
    struct node *n = node_get(m.node, key);

    if (!n) {
        n = node_new(m.arena, kind);
        node_set(m.node, key, n);
    }
    return n;
}

static void put(struct msg m, struct str step, struct node *value)
{
    if (str_ends(step, STR("[]")))
        node_append(member(m, str_sub(step, 0, step.n - 2), NODE_LIST), value);
    else
        node_set(m.node, step, value);
}

struct msg msg_entry(struct msg map, struct str key)
{
    return (struct msg){map.arena, member(map, key, NODE_MAP)};
}

static struct msg descend(struct msg m, struct str step)
{
    struct msg element;

    if (!str_ends(step, STR("[]")))
        return msg_entry(m, step);
    element = msg_new(m.arena);
    put(m, step, element.node);
    return element;
}

struct msg msg_at(struct msg m, const char *path)
{
    for (struct str rest = str_from(path), step; str_next(&rest, '.', &step);)
        m = descend(m, step);
    return m;
}

void msg_put(struct msg m, const char *path, struct node *value)
{
    struct str rest = str_from(path), step;

    while (str_cut(&rest, '.', &step))
        m = descend(m, step);
    put(m, rest, value);
}

struct msg msg_any(struct msg m, enum msg_type type)
{
    msg_text(m, "@type", msg_type_url(type));
    return m;
}

struct msg msg_extension(struct msg m, const char *path, const char *name, enum msg_type type)
{
    m = msg_at(m, path);
    msg_word(m, "name", name);
    return msg_any(msg_at(m, "typed_config"), type);
}

/* json_write copies the text of a number unchanged. */
void msg_encoded(struct msg m, const char *path, struct str bytes)
{
    struct node *n = node_new(m.arena, NODE_NUMBER);

    n->text = bytes;
    msg_put(m, path, n);
}

void msg_text(struct msg m, const char *path, struct str text)
{
    msg_put(m, path, node_string(m.arena, text));
}

void msg_word(struct msg m, const char *path, const char *word)
{
    msg_text(m, path, str_from(word));
}

void msg_bytes(struct msg m, const char *path, struct str bytes)
{
    struct buf text;

    buf_init(&text, SIZE_MAX / 2);
    base64_encode(&text, bytes);
    msg_text(m, path, arena_str(m.arena, buf_str(&text)));
    buf_done(&text);
}

void msg_uint(struct msg m, const char *path, uint64_t value)
{
    msg_put(m, path, node_number(m.arena, (int64_t)MIN(value, (uint64_t)INT64_MAX)));
}

void msg_double(struct msg m, const char *path, double value)
{
    struct node *n = node_new(m.arena, NODE_NUMBER);

    n->text = arena_printf(m.arena, "%.10g", value);
    msg_put(m, path, n);
}

void msg_bool(struct msg m, const char *path, bool value)
{
    msg_put(m, path, node_bool(m.arena, value));
}

void msg_duration(struct msg m, const char *path, int64_t ms)
{
    long long seconds = ms / 1000, rest = ms % 1000;

    msg_text(m, path,
             rest ? arena_printf(m.arena, "%lld.%03llds", seconds, rest)
                  : arena_printf(m.arena, "%llds", seconds));
}

void msg_opt_text(struct msg m, const char *path, struct str text)
{
    if (text.n)
        msg_text(m, path, text);
}

void msg_opt_uint(struct msg m, const char *path, uint64_t value)
{
    if (value)
        msg_uint(m, path, value);
}

void msg_opt_duration(struct msg m, const char *path, int64_t ms)
{
    if (ms)
        msg_duration(m, path, ms);
}
