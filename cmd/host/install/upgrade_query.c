#include "cmd/host/install/upgrade_query.h"

#include <assert.h>

#include "mesh/base/map.h"

struct term {
    char test; /* '=', '~', '#', or 0 for a bare path */
    struct str values;
    struct arena *arena;
};

static bool is_value(const struct term *t, struct str text)
{
    struct str rest = t->values, value;

    if (rest.n == 0)
        return text.n == 0;
    while (str_next(&rest, ',', &value)) {
        if (str_eq_nocase(value, text))
            return true;
    }
    return false;
}

static bool has_value(const struct term *t, struct str text)
{
    const struct str lower = arena_lower(t->arena, text);
    struct str rest = arena_lower(t->arena, t->values), value;
    size_t at;

    while (str_next(&rest, ',', &value)) {
        if (str_find(lower, value, &at))
            return true;
    }
    return false;
}

static bool mentions(const struct term *t, const struct node *n)
{
    for (const struct node *child = n->first; child; child = child->next) {
        if (has_value(t, child->key) || mentions(t, child))
            return true;
    }
    return has_value(t, n->text);
}

/* Test the value at the end of a path, which is NULL if it is absent. */
static bool passes(const struct term *t, const struct node *n)
{
    uint64_t least = 0;

    if (t->test == '=')
        return is_value(t, n ? n->text : STR_NONE);
    if (!n)
        return false;
    if (t->test == '~')
        return mentions(t, n);
    if (t->test == '#')
        return str_uint(t->values, 1, UINT32_MAX, &least) && n->count >= least;
    return n->count > 0 ||
           (n->text.n > 0 && !str_eq(n->text, STR("false")) && !str_eq(n->text, STR("0")));
}

static bool holds_below(const struct term *t, const struct node *n, struct str path)
{
    struct str key;

    if (n && n->kind == NODE_LIST && (path.n > 0 || t->test == '=')) {
        for (const struct node *element = n->first; element; element = element->next) {
            if (holds_below(t, element, path))
                return true;
        }
        return false;
    }
    return str_next(&path, '.', &key) ? holds_below(t, node_get(n, key), path) : passes(t, n);
}

static bool holds(const struct node *item, struct str text, struct arena *a)
{
    struct term t = {.arena = a};
    size_t end = 0;

    while (end < text.n && !str_has(STR("=~#"), text.p[end]))
        end++;
    assert(end > 0);
    if (end < text.n) {
        t.test = text.p[end];
        t.values = str_sub(text, end + 1, text.n);
    }
    return holds_below(&t, item, str_sub(text, 0, end));
}

static bool holds_all(const struct node *item, struct str terms, struct arena *a)
{
    struct str term;

    while (str_next(&terms, ' ', &term)) {
        if (!holds(item, term, a))
            return false;
    }
    return true;
}

static bool may_hold(const struct node *facts, struct str terms, struct arena *a)
{
    struct str name = STR_NONE;
    const struct node *list = str_next(&terms, ' ', &name) ? node_get(facts, name) : NULL;
    const struct node *item = list ? list->first : NULL;

    while (item && !holds_all(item, terms, a))
        item = item->next;
    return !list || item;
}

/* Name a document, a service, its endpoints, a host, or a part of an agent's configuration. */
static struct str name_of(const struct node *item, struct arena *a)
{
    struct str ns = node_text(item, "namespace"), name = node_text(item, "name"),
               key = node_text(item, "service");
    size_t at;

    if (node_get(item, STR("metadata")))
        return arena_printf(a, "%.*s %.*s/%.*s", STR_ARG(node_text(item, "kind")),
                            STR_ARG(node_text(item, "metadata.namespace")),
                            STR_ARG(node_text(item, "metadata.name")));
    if (str_cut(&key, '/', &ns))
        name = str_find(key, arena_printf(a, ".%.*s.svc.", STR_ARG(ns)), &at) ? str_sub(key, 0, at)
                                                                              : key;
    if (node_get(item, STR("grants")) || ns.n == 0)
        return name;
    return arena_printf(a, "%.*s/%.*s", STR_ARG(ns), STR_ARG(name));
}

struct upgrade_matches upgrade_query_run(const struct node *facts, const char *query,
                                         struct arena *a)
{
    struct upgrade_matches m = {.names = node_new(a, NODE_LIST)};
    struct str rest = str_from(query), terms;
    struct map seen = {0};
    bool has_premise = false, is_met = false;

    while (str_next(&rest, ';', &terms)) {
        const struct node *list;
        struct str list_name = STR_NONE;

        terms = str_trim(terms);
        if (str_starts(terms, STR("if "))) {
            has_premise = true;
            is_met = is_met || may_hold(facts, str_sub(terms, strlen("if "), terms.n), a);
            continue;
        }
        if (has_premise && !is_met)
            break;
        (void)str_next(&terms, ' ', &list_name); /* without one, no list is found */
        list = node_get(facts, list_name);
        m.lacks_list |= !list;
        for (const struct node *item = list ? list->first : NULL; item; item = item->next) {
            struct str name;

            if (!holds_all(item, terms, a))
                continue;
            m.has_any = true;
            m.has_local |= str_eq(list_name, STR("machine"));
            name = terms.n > 0 ? name_of(item, a) : STR_NONE;
            if (name.n > 0 && !map_put(&seen, name, &seen))
                node_append(m.names, node_string(a, name));
        }
    }
    map_done(&seen);
    return m;
}
