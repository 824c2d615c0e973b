#include "mesh/snapshot/route_index.h"

#include <stdlib.h>

#include "mesh/base/array.h"
#include "mesh/base/bounded.h"
#include "mesh/expr/regex_key.h"
#include "mesh/snapshot/snapshot.h"

#define GROUPS_MIN 4u /* fewer do not repay reading the header of every request */

struct route_group {
    struct str value;
    const struct text_index *paths;
};

/* A route gives MATCH_NO unless the header has exactly this value. */
struct need {
    struct str header, value;
    size_t position;
};

struct needs {
    struct need *items;
    size_t count, cap;
};

/* Needs of one header, sorted by their values. */
struct column {
    const struct need *items;
    size_t count, value_count;
};

/* ---- the choice of the header ---- */

/* A regular expression can give MATCH_FAILED, which ends the search at this route. So a header
 * counts only if proxy/http/route.c tries none before it. */
static void add_needs(struct needs *all, const struct route_match *m, size_t position)
{
    if (m->method.kind == MATCH_REGEX || m->scheme.kind == MATCH_REGEX ||
        m->authority.kind == MATCH_REGEX || m->path.kind == MATCH_REGEX)
        return;
    for (size_t i = 0; i < m->header_count && m->headers[i].value.kind != MATCH_REGEX; i++) {
        const struct header_match *h = &m->headers[i];

        if (h->value.kind == MATCH_EXACT && !h->negate && h->claim.n == 0)
            ARRAY_PUSH(all->items, all->count, all->cap,
                       (struct need){h->name, h->value.text, position});
    }
}

static int compare_needs(const void *a, const void *b)
{
    const struct need *x = a, *y = b;
    const int order = str_cmp(x->header, y->header);

    return order ? order : str_cmp(x->value, y->value);
}

/* Returns an empty column if no header has enough values. */
static struct column choose_column(struct needs *all)
{
    struct column best = {0}, c = {0};

    if (all->count < GROUPS_MIN)
        return best;
    qsort(all->items, all->count, sizeof(*all->items), compare_needs);
    for (const struct need *n = all->items; n < all->items + all->count; n++) {
        if (c.count == 0 || !str_eq(n->header, c.items->header))
            c = (struct column){.items = n};
        c.value_count += c.count == 0 || !str_eq(n->value, n[-1].value);
        c.count++;
        if (c.value_count >= GROUPS_MIN && c.value_count >= best.value_count)
            best = c;
    }
    return best;
}

/* ---- building ---- */

static void add_path(struct text_index_builder *b, const struct vhost *v, size_t position)
{
    const struct match_string *path = &v->routes[position].match.path;
    struct text_key key = {0};

    if (path->kind == MATCH_EXACT || path->kind == MATCH_PREFIX)
        text_key_add(&key, path->text);
    if (path->kind == MATCH_EXACT)
        text_key_add_end(&key);
    if (path->kind == MATCH_REGEX && path->regex) /* otherwise every request fails at it */
        key = regex_key(path->text);
    text_index_add(b, &key, position);
}

static void add_groups(struct route_index *x, struct vhost *v, struct column c, bool *is_grouped)
{
    struct route_group *groups = ARENA_ARRAY(&v->part.arena, c.value_count, struct route_group);
    struct text_index_builder b = {0};

    for (size_t i = 0; i < c.count; i++) {
        const struct need *n = &c.items[i];

        add_path(&b, v, n->position);
        is_grouped[n->position] = true;
        if (i + 1 == c.count || !str_eq(n->value, n[1].value))
            NEXT_SLOT(groups, x->group_count, c.value_count) =
                (struct route_group){n->value, text_index_build(&b, &v->part.arena)};
    }
    x->header = c.items->header;
    x->groups = groups;
}

void route_index_build(struct vhost *v)
{
    struct route_index index = {.first_refusal = v->route_count};
    struct text_index_builder b = {0};
    struct needs needs = {0};
    bool *is_grouped = NULL;
    struct column column;

    if (v->index.paths || v->index.groups || v->route_count == 0)
        return;
    for (size_t i = 0; i < v->route_count; i++) {
        const struct route *r = &v->routes[i];

        add_needs(&needs, &r->match, i);
        if (r->fault || r->action == ROUTE_DIRECT_RESPONSE)
            index.first_refusal = MIN(index.first_refusal, i);
    }
    column = choose_column(&needs);
    if (column.count > 0) {
        is_grouped = mem_array(v->route_count, sizeof(*is_grouped));
        add_groups(&index, v, column, is_grouped);
    }
    for (size_t i = 0; i < v->route_count; i++) {
        if (!is_grouped || !is_grouped[i])
            add_path(&b, v, i);
    }
    index.paths = text_index_build(&b, &v->part.arena);
    v->index = index;
    mem_free(is_grouped);
    mem_free(needs.items);
}

/* ---- searching ---- */

static int compare_with_group(const void *value, const void *group)
{
    return str_cmp(*(const struct str *)value, ((const struct route_group *)group)->value);
}

const struct text_index *route_index_find_group(const struct route_index *x, struct str value)
{
    const struct route_group *g =
        x->groups ? bsearch(&value, x->groups, x->group_count, sizeof(*g), compare_with_group)
                  : NULL;

    return g ? g->paths : NULL;
}
