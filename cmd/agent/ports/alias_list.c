#include "cmd/agent/ports/alias_list.h"

#include <string.h>

#include "mesh/base/mem.h"

void alias_list_add(struct alias_list *l, const struct alias *a)
{
    for (size_t i = 0; i < l->count; i++) {
        if (!addr_eq(&l->items[i].at, &a->at))
            continue;
        if (a->is_guarded && !l->items[i].is_guarded)
            l->items[i] = *a;
        return;
    }
    l->items = mem_realloc(l->items, (l->count + 1) * sizeof(*l->items));
    l->items[l->count++] = *a;
}

/* Sets the members one by one: the digest of a plan has all bytes. */
static void add_address(struct alias_addresses *all, const struct addr *a)
{
    struct addr *x;

    for (size_t i = 0; i < all->count; i++) {
        if (addr_eq(&all->items[i], a))
            return;
    }
    all->items = mem_realloc(all->items, (all->count + 1) * sizeof(*all->items));
    x = &all->items[all->count++];
    memset(x, 0, sizeof(*x));
    x->family = a->family;
    memcpy(x->ip, a->ip, sizeof(x->ip));
    x->port = a->port;
}

void alias_list_plan(struct alias_list *l, struct capture_plan *p)
{
    for (const struct alias *a = l->items; a && a < l->items + l->count; a++) {
        const struct addr port = {.port = a->at.port};

        if (!a->is_guarded)
            add_address(&l->watched, a->kind == ALIAS_CONTAINER ? &a->at : &port);
        else if (a->kind == ALIAS_PUBLISHED && a->host == ALIAS_CAPTURED)
            add_address(&l->published, &a->at);
    }
    p->watched = l->watched.items;
    p->watched_count = l->watched.count;
    p->published = l->published.items;
    p->published_count = l->published.count;
}

void alias_list_clear(struct alias_list *l)
{
    mem_free(l->items);
    mem_free(l->watched.items);
    mem_free(l->published.items);
    *l = (struct alias_list){0};
}
