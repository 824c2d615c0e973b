/* The depth of the recursion is that of the schema. */
#include "cmd/server/change/merge.h"

#include "mesh/base/map.h"
#include "mesh/format/json.h"

struct merge {
    struct arena *arena;
    bool is_complete;
    /* A list has lost its last item. It would then match everything, so the item of the enclosing
     * list goes too. */
    bool is_emptied;
};

/* One value in the three versions; NULL where it is absent. */
struct versions {
    const struct node *from, *to, *onto;
};

static struct node *merge_value(struct merge *m, struct versions v);

static bool is_same(const struct node *a, const struct node *b)
{
    return a && b ? node_eq(a, b) : a == b;
}

static struct str text_of(const struct merge *m, const struct node *n)
{
    struct str text;
    struct buf b;

    buf_init(&b, SIZE_MAX);
    json_write(n, 0, &b);
    text = arena_str(m->arena, buf_str(&b));
    buf_done(&b);
    return text;
}

static struct map set_of(struct merge *m, const struct node *list)
{
    struct map set = {0};

    for (const struct node *n = list ? list->first : NULL; n; n = n->next)
        map_put(&set, text_of(m, n), m);
    return set;
}

/* Add the items of `to` that are not known, each once. */
static void add_items(struct merge *m, const struct node *to, struct map *known, struct node *out)
{
    for (const struct node *n = to ? to->first : NULL; n; n = n->next) {
        if (!map_put(known, text_of(m, n), m))
            node_append(out, node_copy(m->arena, n));
    }
}

/* New items take the place of the first that is removed, or come last. */
static void merge_sets(struct merge *m, struct versions v, struct node *out)
{
    struct map from = set_of(m, v.from), to = set_of(m, v.to), known = set_of(m, v.onto);
    bool has_added = false;

    for (const struct node *n = v.from->first; n; n = n->next) {
        const struct str text = text_of(m, n);

        if (!map_put(&known, text, m) && n->kind == NODE_MAP && !map_get(&to, text))
            m->is_complete = false; /* both have changed this item */
    }
    for (const struct node *n = v.onto->first; n; n = n->next) {
        const struct str text = text_of(m, n);

        if (!map_get(&from, text) || map_get(&to, text)) {
            node_append(out, node_copy(m->arena, n));
        } else if (!has_added) {
            add_items(m, v.to, &known, out);
            has_added = true;
        }
    }
    add_items(m, v.to, &known, out);
    map_done(&from);
    map_done(&to);
    map_done(&known);
}

static struct node *merge_lists(struct merge *m, struct versions v) /* NOLINT(misc-no-recursion) */
{
    struct node *out = node_new(m->arena, NODE_LIST);
    const bool was_emptied = m->is_emptied;

    if (v.to && v.from->count == v.to->count && v.from->count == v.onto->count && v.from->first &&
        v.from->first->kind == NODE_MAP) {
        for (struct versions item = {v.from->first, v.to->first, v.onto->first}; item.from;
             item = (struct versions){item.from->next, item.to->next, item.onto->next}) {
            struct node *merged;

            m->is_emptied = false;
            merged = merge_value(m, item);
            if (merged && !m->is_emptied)
                node_append(out, merged);
        }
    } else {
        merge_sets(m, v, out);
    }
    m->is_emptied = was_emptied || (out->count == 0 && v.to);
    return out->count ? out : NULL;
}

static void merge_member(struct merge *m, struct versions v, /* NOLINT(misc-no-recursion) */
                         struct str key, struct node *out)
{
    struct node *merged = merge_value(
        m, (struct versions){node_get(v.from, key), node_get(v.to, key), node_get(v.onto, key)});

    if (merged)
        node_set(out, key, merged);
}

static struct node *merge_maps(struct merge *m, struct versions v) /* NOLINT(misc-no-recursion) */
{
    struct node *out = node_new(m->arena, NODE_MAP);

    for (const struct node *n = v.onto->first; n; n = n->next)
        merge_member(m, v, n->key, out);
    for (const struct node *n = v.to ? v.to->first : NULL; n; n = n->next) {
        if (!node_get(v.onto, n->key))
            merge_member(m, v, n->key, out);
    }
    return out;
}

static struct node *merge_value(struct merge *m, struct versions v) /* NOLINT(misc-no-recursion) */
{
    const bool is_alike =
        v.from && v.onto && v.from->kind == v.onto->kind && (!v.to || v.to->kind == v.from->kind);
    const struct node *chosen = v.onto;

    if (is_same(v.from, v.to) || is_same(v.to, v.onto))
        chosen = v.onto;
    else if (is_same(v.from, v.onto))
        chosen = v.to;
    else if (is_alike && v.from->kind == NODE_MAP)
        return merge_maps(m, v);
    else if (is_alike && v.from->kind == NODE_LIST)
        return merge_lists(m, v);
    else
        m->is_complete = false;
    return chosen ? node_copy(m->arena, chosen) : NULL;
}

struct merge_result merge_documents(const struct node *from, const struct node *to,
                                    const struct node *onto, struct arena *a)
{
    struct merge m = {.arena = a, .is_complete = true};
    struct node *document = merge_maps(&m, (struct versions){from, to, onto});

    return (struct merge_result){document, m.is_complete};
}
