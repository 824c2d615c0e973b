#include "cmd/operation/tree.h"

struct node *tree_make(struct arena *a, struct node *map, const char *path, enum node_kind kind)
{
    struct str rest = str_from(path), key;

    while (str_next(&rest, '.', &key)) {
        struct node *member = node_get(map, key);

        if (!member) {
            member = node_new(a, rest.n ? NODE_MAP : kind);
            node_set(map, key, member);
        }
        map = member;
    }
    return map;
}

void tree_put(struct node *map, struct str key, struct node *value)
{
    tree_remove(node_get(map, key));
    if (value)
        node_set(map, key, value);
}

void tree_set(struct arena *a, struct node *map, const char *path, struct str text)
{
    if (text.n > 0)
        tree_make(a, map, path, NODE_STRING)->text = text;
}

void tree_set_number(struct arena *a, struct node *map, const char *path, uint64_t value)
{
    tree_make(a, map, path, NODE_NUMBER)->text = arena_printf(a, "%llu", (unsigned long long)value);
}

struct node *tree_add(struct arena *a, struct node *map, const char *path)
{
    struct node *item = node_new(a, NODE_MAP);

    node_append(tree_make(a, map, path, NODE_LIST), item);
    return item;
}

struct node *tree_find_text(const struct node *list, struct str text)
{
    struct node *n = list ? list->first : NULL;

    while (n && !str_eq_nocase(n->text, text))
        n = n->next;
    return n;
}

bool tree_has(const struct node *map, const char *path, struct str text)
{
    return tree_find_text(node_path(map, path), text) || str_eq_nocase(node_text(map, path), text);
}

void tree_add_text(struct arena *a, struct node *map, const char *path, struct str text)
{
    struct node *list = tree_make(a, map, path, NODE_LIST);

    if (!tree_find_text(list, text))
        node_append(list, node_string(a, text));
}

static struct node *previous(const struct node *parent, const struct node *n)
{
    struct node *before = NULL;

    for (struct node *at = parent->first; at && at != n; at = at->next)
        before = at;
    return before;
}

void tree_insert(struct node *list, struct node *before, struct node *item)
{
    struct node *after = previous(list, before);

    *(after ? &after->next : &list->first) = item;
    item->next = before;
    item->parent = list;
    list->count++;
    if (!before)
        list->last = item;
}

void tree_remove(struct node *n)
{
    struct node *before;

    if (!n)
        return;
    before = previous(n->parent, n);
    *(before ? &before->next : &n->parent->first) = n->next;
    n->parent->count--;
    if (!n->next)
        n->parent->last = before;
}

void tree_prune(struct node *n, const struct node *top)
{
    for (; n; n = n->parent != top && n->parent->count == 0 ? n->parent : NULL)
        tree_remove(n);
}
