/* A term is a text of a rule together with the keys that lead to it. An item can cover only those
 * that have one of certain terms of its own, its anchors: one of its hosts, for example, or a block
 * that it excludes. The index of a list has each item under its rarest anchors.
 *
 * The depth of every recursion is that of the schema. */
#include "mesh/analysis/rule_cover.h"

#include "mesh/base/multimap.h"

#define SHORT_LIST 8u       /* items that are compared one by one */
#define NO_ANCHOR  SIZE_MAX /* as a cost */

struct item {
    const struct node *node;
    size_t tried_in; /* the number of a search */
};

struct index {
    struct multimap by_term;   /* -> every struct item that has it */
    struct multimap by_anchor; /* the empty key has the items without one */
    size_t searches;
};

struct search {
    struct rule_cover *cover;
    struct index *index;
    const struct node *narrow;
};

/* Returns true to end the walk. */
typedef bool term_fn(void *arg, struct str term);

static bool is_negated(const struct node *n)
{
    return str_starts(n->key, STR("not"));
}

static bool has_conditions(const struct node *n)
{
    return str_eq(n->key, STR("when"));
}

/* ---- terms ---- */

static uint64_t extend(uint64_t path, struct str text)
{
    return text.n ? path * 31 + str_hash(text) : path;
}

/* An empty list has an empty term, since it lies within any other. */
static bool each_term(const struct node *n, uint64_t path, /* NOLINT(misc-no-recursion) */
                      term_fn *fn, void *arg)
{
    if (n->kind != NODE_LIST && n->kind != NODE_MAP) {
        path = extend(path, n->text);
        return fn(arg, (struct str){(const char *)&path, sizeof(path)});
    }
    for (const struct node *x = n->first; x; x = x->next) {
        if (each_term(x, extend(path, x->key), fn, arg))
            return true;
    }
    return n->kind == NODE_LIST && !n->first && fn(arg, STR_NONE);
}

struct filing {
    struct multimap *into;
    struct item *item;
};

static bool file_term(void *arg, struct str term)
{
    const struct filing *f = arg;

    multimap_add(f->into, term, f->item);
    return false;
}

/* Returns how often the list has the anchors of this part. With `item`, files it under them. One
 * anchor serves where all children must hold; where any may, each needs its own. */
static size_t anchor(struct index *x, const struct node *n, /* NOLINT(misc-no-recursion) */
                     uint64_t path, struct item *item)
{
    const bool needs_all = n->kind == NODE_MAP || is_negated(n) || has_conditions(n);
    const struct node *rarest = NULL;
    size_t cost = needs_all ? NO_ANCHOR : 0;

    if (n->kind != NODE_LIST && n->kind != NODE_MAP) {
        const uint64_t hash = extend(path, n->text);
        const struct str term = {(const char *)&hash, sizeof(hash)};

        if (item)
            multimap_add(&x->by_anchor, term, item);
        return multimap_get(&x->by_term, term).count;
    }
    for (const struct node *child = n->first; child; child = child->next) {
        const size_t own = anchor(x, child, extend(path, child->key), needs_all ? NULL : item);

        if (!needs_all && own == NO_ANCHOR)
            return NO_ANCHOR;
        if (needs_all && own < cost)
            rarest = child;
        cost = needs_all ? MIN(cost, own) : cost + own;
    }
    return item && rarest ? anchor(x, rarest, extend(path, rarest->key), item) : cost;
}

static struct index *index_of(struct rule_cover *c, const struct node *list)
{
    const uintptr_t address = (uintptr_t)list;
    const struct str key = {(const char *)&address, sizeof(address)};
    struct index *x = map_get(&c->indexes, key);
    struct item *items, *item;

    if (x)
        return x;
    x = ARENA_NEW(c->arena, struct index);
    item = items = ARENA_ARRAY(c->arena, list->count, struct item);
    for (const struct node *n = list->first; n; n = n->next, item++) {
        *item = (struct item){.node = n};
        (void)each_term(n, 0, file_term, &(struct filing){&x->by_term, item});
    }
    for (item = items; item < items + list->count; item++) {
        if (anchor(x, item->node, 0, NULL) == NO_ANCHOR)
            multimap_add(&x->by_anchor, STR_NONE, item);
        else
            (void)anchor(x, item->node, 0, item);
    }
    multimap_done(&x->by_term);
    map_put(&c->indexes, key, x);
    return x;
}

/* ---- comparing ---- */

static bool covers(struct rule_cover *c, const struct node *wide, const struct node *narrow);

static bool any_covers(struct rule_cover *c, /* NOLINT(misc-no-recursion) */
                       const struct node *wide, const struct node *narrow)
{
    const struct node *w = wide->first;

    while (w && !covers(c, w, narrow))
        w = w->next;
    return w;
}

static bool try_anchor(void *arg, struct str term)
{
    const struct search *s = arg;
    const struct multimap_list list = multimap_get(&s->index->by_anchor, term);

    for (size_t i = 0; i < list.count; i++) {
        struct item *item = list.items[i];

        if (item->tried_in != s->index->searches && covers(s->cover, item->node, s->narrow))
            return true;
        item->tried_in = s->index->searches;
    }
    return false;
}

static bool is_empty_term(void *arg, struct str term)
{
    (void)arg;
    return term.n == 0;
}

bool rule_cover_each(struct rule_cover *c, /* NOLINT(misc-no-recursion) */
                     const struct node *wide, const struct node *narrow)
{
    struct index *x = wide->count > SHORT_LIST ? index_of(c, wide) : NULL;
    bool is_covered = true;

    for (const struct node *n = narrow->first; n && is_covered; n = n->next) {
        struct search s = {c, x, n};

        if (!x || each_term(n, 0, is_empty_term, NULL)) {
            is_covered = any_covers(c, wide, n);
            continue;
        }
        x->searches++;
        is_covered = try_anchor(&s, STR_NONE) || each_term(n, 0, try_anchor, &s);
    }
    return is_covered;
}

/* All conditions of a rule must hold, so each of `wide` must follow from one of `narrow`. They tend
 * to keep their order, so each search begins where the last has ended. */
static bool covers_conditions(struct rule_cover *c, /* NOLINT(misc-no-recursion) */
                              const struct node *wide, const struct node *narrow)
{
    const struct node *n = narrow->first;

    for (const struct node *w = wide->first; w; w = w->next) {
        size_t left = narrow->count;

        for (; left > 0 && !covers(c, w, n); left--)
            n = n->next ? n->next : narrow->first;
        if (left == 0)
            return false;
    }
    return true;
}

/* Does a part of a rule match all that another matches? */
static bool covers(struct rule_cover *c, /* NOLINT(misc-no-recursion) */
                   const struct node *wide, const struct node *narrow)
{
    c->comparisons++;
    if (wide->kind == NODE_LIST && narrow->kind == NODE_LIST)
        return rule_cover_each(c, wide, narrow);
    if (wide->kind != NODE_MAP || narrow->kind != NODE_MAP)
        return node_eq(wide, narrow);
    for (const struct node *w = wide->first; w; w = w->next) {
        const struct node *n = node_get(narrow, w->key);

        if (!n || !(has_conditions(w) ? covers_conditions(c, w, n)
                    : is_negated(w)   ? covers(c, n, w)
                                      : covers(c, w, n)))
            return false;
    }
    return true;
}

void rule_cover_done(struct rule_cover *c)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&c->indexes, &i));)
        multimap_done(&((struct index *)e->value)->by_anchor);
    map_done(&c->indexes);
}
