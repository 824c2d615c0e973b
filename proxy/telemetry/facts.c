#include "proxy/telemetry/facts.h"

#include "mesh/base/mem.h"
#include "mesh/format/json.h"

static void free_fact(struct fact *f)
{
    arena_done(&f->arena);
    mem_free(f);
}

bool facts_set(struct facts *all, struct str filter, struct str key, const struct node *value)
{
    struct fact *f = MEM_NEW(struct fact), **at = &all->first, *old;
    size_t bytes;

    while (*at && !(str_eq((*at)->filter, filter) && str_eq((*at)->key, key)))
        at = &(*at)->next;
    old = *at;
    arena_init(&f->arena);
    f->filter = arena_str(&f->arena, filter);
    f->key = arena_str(&f->arena, key);
    f->value = node_copy(&f->arena, value);
    bytes = all->bytes + f->arena.bytes - (old ? old->arena.bytes : 0);
    if (bytes > FACTS_BYTES_MAX || (!old && all->count == FACTS_MAX)) {
        free_fact(f);
        return false;
    }
    all->bytes = bytes;
    *at = f;
    if (old) {
        f->next = old->next;
        free_fact(old);
    } else {
        all->count++;
    }
    return true;
}

void facts_done(struct facts *all)
{
    for (struct fact *f = all->first, *next; f; f = next) {
        next = f->next;
        free_fact(f);
    }
    *all = (struct facts){0};
}

static bool has_token_in(const struct stream_info *s, struct str filter)
{
    return s->token && str_eq(filter, STR(FACTS_TOKEN_FILTER));
}

const struct node *facts_get(const struct stream_info *s, struct str filter, struct str key)
{
    if (has_token_in(s, filter) && str_eq(key, STR(FACTS_TOKEN_KEY)))
        return s->token->claims;
    for (const struct fact *f = facts_first(s); f; f = f->next) {
        if (str_eq(f->filter, filter) && str_eq(f->key, key))
            return f->value;
    }
    return NULL;
}

/* Make a map of all keys of one filter. Returns NULL if it has none. */
static const struct node *collect(const struct stream_info *s, struct str filter, struct arena *a)
{
    struct node *map = node_new(a, NODE_MAP);

    if (has_token_in(s, filter))
        node_set(map, STR(FACTS_TOKEN_KEY), node_copy(a, s->token->claims));
    for (const struct fact *f = facts_first(s); f; f = f->next) {
        if (str_eq(f->filter, filter) && !node_get(map, f->key))
            node_set(map, f->key, node_copy(a, f->value));
    }
    return map->count > 0 ? map : NULL;
}

static struct str text_of(const struct node *n, struct arena *a)
{
    struct str text = STR_NONE;
    struct buf json;

    if (!n || n->kind == NODE_NULL)
        return text;
    if (n->kind != NODE_MAP && n->kind != NODE_LIST)
        return n->text;
    buf_init(&json, FACTS_BYTES_MAX);
    json_write(n, 0, &json);
    if (!json.failed)
        text = arena_str(a, buf_str(&json));
    buf_done(&json);
    return text;
}

const struct node *facts_metadata(const struct stream_info *s, struct str path)
{
    struct str filter, key;
    const struct node *n;

    if (!str_next(&path, ':', &filter) || filter.n == 0 || !str_next(&path, ':', &key))
        return NULL;
    n = facts_get(s, filter, key);
    while (n && str_next(&path, ':', &key))
        n = node_get(n, key);
    return n;
}

struct str facts_metadata_text(const struct stream_info *s, struct str path)
{
    struct str rest = path, filter = STR_NONE, key, text;
    struct arena a;

    if ((!s->facts && !s->token) || !str_next(&rest, ':', &filter) || filter.n == 0)
        return STR_NONE;
    if (str_next(&rest, ':', &key))
        return text_of(facts_metadata(s, path), s->arena);
    arena_init(&a);
    text = text_of(collect(s, filter, &a), s->arena);
    arena_done(&a);
    return text;
}
