#include "mesh/view/view_update.h"

#include <string.h>

#include "mesh/base/array.h"
#include "mesh/base/mem.h"

/* A smaller view is quickly made again, and a server may have thousands of them. */
#define KEPT_PIECES_MIN 100u

struct range {
    size_t first, end;
};

struct view_piece {
    struct view_piece_id id;
    uint64_t round; /* of the last update that wanted it */
    bool may_be_kept;
    struct range names, items, wanted; /* in the lists of that update */
    struct view_piece *next;           /* in the queue */
    char key[];
};

void view_update_begin(struct view_update *u, struct view *view, const struct view_cache *cache,
                       uint64_t context, struct view_change *change)
{
    *u = (struct view_update){.view = view,
                              .cache = cache,
                              .change = change,
                              .former = view->lists,
                              .keeps = context == view->context &&
                                       cache->all_changed_at <= view->updated_at};
    view->lists = (struct view_lists){0};
    view->context = context;
    view->round++;
    if (change)
        *change = (struct view_change){.from = view->shared ? shared_view_ref(view->shared) : NULL};
}

/* ---- pieces ---- */

static void enqueue(struct view_update *u, struct view_piece *p)
{
    struct view_lists *l = &u->view->lists;

    ARRAY_PUSH(l->wanted, l->wanted_count, l->wanted_cap, p);
    if (p->round == u->view->round)
        return;
    p->round = u->view->round;
    p->next = NULL;
    *(u->first ? &u->last->next : &u->first) = p;
    u->last = p;
}

void view_update_want(struct view_update *u, struct view_piece_id id)
{
    const uint64_t words[] = {(uint64_t)id.kind << 32 | id.index, str_hash(id.key)};
    const struct str key = {(const char *)words, sizeof(words)};
    struct view_piece *p = map_get(&u->view->pieces, key);

    if (!p) {
        p = mem_alloc(sizeof(*p) + id.key.n);
        *p = (struct view_piece){.id = id};
        p->id.key.p = id.key.n ? memcpy(p->key, id.key.p, id.key.n) : NULL;
        map_put(&u->view->pieces, key, p);
    }
    enqueue(u, p);
}

void view_update_forbid(struct view_update *u)
{
    if (u->current)
        u->current->may_be_kept = false;
}

static void hold(struct view *v, struct view_item *item)
{
    item->round = v->round;
    ARRAY_PUSH(v->lists.items, v->lists.item_count, v->lists.item_cap, item);
}

static void note(struct resource_list *l, struct resource *one)
{
    ARRAY_PUSH(l->items, l->count, l->cap, resource_ref(one));
}

void view_update_put(struct view_update *u, struct resource *one)
{
    struct view *v = u->view;
    struct view_item *item = map_get(&v->own, resource_key(one));
    struct resource *before;

    if (!item)
        map_put(&v->own, resource_key(one), item = MEM_NEW(struct view_item));
    before = item->resource;
    if (before)
        resource_sum_remove(&v->own_sum, before);
    resource_sum_add(&v->own_sum, one);
    if (u->change && !resource_same(before, one))
        note(&u->change->come, one);
    item->resource = resource_ref(one);
    resource_unref(before);
    hold(v, item);
}

static bool is_current(const struct view_update *u, const struct view_piece *p)
{
    bool is = u->keeps && p->may_be_kept;

    for (size_t i = p->names.first; is && i < p->names.end; i++)
        is = !view_cache_has_changed(u->cache, u->former.names.items[i], u->view->updated_at);
    return is;
}

static void keep(struct view_update *u, const struct view_piece *p)
{
    struct view_names *names = &u->view->lists.names;

    for (size_t i = p->names.first; i < p->names.end; i++)
        ARRAY_PUSH(names->items, names->count, names->cap, u->former.names.items[i]);
    for (size_t i = p->items.first; i < p->items.end; i++)
        hold(u->view, u->former.items[i]);
    for (size_t i = p->wanted.first; i < p->wanted.end; i++)
        enqueue(u, u->former.wanted[i]);
}

static void end_piece(struct view_update *u)
{
    const struct view_lists *l = &u->view->lists;

    if (!u->current)
        return;
    u->current->names.end = l->names.count;
    u->current->items.end = l->item_count;
    u->current->wanted.end = l->wanted_count;
    u->current = NULL;
}

const struct view_piece_id *view_update_next(struct view_update *u)
{
    const struct view_lists *l = &u->view->lists;

    for (end_piece(u); u->first; end_piece(u)) {
        struct view_piece *p = u->current = u->first;
        const size_t names = l->names.count, items = l->item_count, wanted = l->wanted_count;
        const bool is_kept = is_current(u, p);

        u->first = p->next;
        if (is_kept)
            keep(u, p);
        p->names.first = names;
        p->items.first = items;
        p->wanted.first = wanted;
        p->may_be_kept = true;
        if (!is_kept)
            return &p->id;
    }
    return NULL;
}

/* ---- the end ---- */

static void drop_items(struct view_update *u)
{
    struct view *v = u->view;
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&v->own, &i));) {
        struct view_item *item = e->value;

        if (item->round == v->round)
            continue;
        if (u->change && !shared_view_has(v->shared, e->key))
            note(&u->change->gone, item->resource);
        resource_sum_remove(&v->own_sum, item->resource);
        resource_unref(item->resource);
        mem_free(map_del(&v->own, e->key));
    }
}

static void drop_pieces(struct view *v)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&v->pieces, &i));) {
        if (((const struct view_piece *)e->value)->round != v->round)
            mem_free(map_del(&v->pieces, e->key));
    }
}

void view_update_end(struct view_update *u, struct shared_view *shared)
{
    struct view *v = u->view;
    struct shared_view *before = v->shared;

    v->shared = shared_view_ref(shared);
    shared_view_unref(before);
    v->updated_at = u->cache->changes;
    drop_items(u);
    if (v->pieces.count < KEPT_PIECES_MIN)
        view_forget_pieces(v);
    else
        drop_pieces(v);
    view_lists_done(&u->former);
}
