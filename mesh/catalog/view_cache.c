#include "mesh/catalog/view_cache.h"

#include <string.h>

#include "mesh/base/mem.h"
#include "mesh/document/decode.h"

void view_cache_index(struct view_cache *x, const struct catalog *c)
{
    struct object **room;

    arena_done(&x->index);
    arena_init(&x->index);
    memset(x->kind_counts, 0, sizeof(x->kind_counts));
    room = ARENA_ARRAY(&x->index, c->object_count + 1, struct object *);

    for (size_t i = 0; i < c->object_count; i++)
        x->kind_counts[c->objects[i]->meta.kind->id]++;
    for (size_t i = 0; i < KIND_COUNT; i++) {
        x->by_kind[i] = room;
        room += x->kind_counts[i];
        x->kind_counts[i] = 0;
    }
    for (size_t i = 0; i < c->object_count; i++) {
        enum kind_id kind = c->objects[i]->meta.kind->id;

        x->by_kind[kind][x->kind_counts[kind]++] = c->objects[i];
    }
}

struct view_cache *view_cache_new(const struct catalog *c, struct view_cache *former)
{
    struct view_cache *x = MEM_NEW(struct view_cache);

    x->former = former;
    if (former) {
        view_cache_free(former->former);
        former->former = NULL;
    }
    map_init(&x->texts);
    map_init(&x->audiences);
    arena_init(&x->arena);
    arena_init(&x->index);
    view_cache_index(x, c);
    x->has_networks = c->gateway_count > 0;
    for (size_t i = 0; i < c->service_count; i++)
        x->has_networks |= c->services[i]->has_networks;
    return x;
}

void audience_done(struct audience *a)
{
    scope_done(&a->scope);
    shared_view_retire(a->view);
    mem_free(a->nobodys);
}

void view_cache_free(struct view_cache *x)
{
    const struct map_entry *e;

    if (!x)
        return;
    view_cache_free(x->former);
    for (size_t i = 0; (e = map_each(&x->texts, &i));)
        resource_unref(((struct view_text *)e->value)->resource);
    for (size_t i = 0; (e = map_each(&x->audiences, &i));)
        audience_done(e->value);
    map_done(&x->texts);
    map_done(&x->audiences);
    arena_done(&x->arena);
    arena_done(&x->index);
    mem_free(x);
}

static struct resource *keep(struct view_cache *x, struct str id, uint64_t revision, struct resource *one)
{
    struct view_text *t = ARENA_NEW(&x->arena, struct view_text);

    *t = (struct view_text){one, revision};
    map_put(&x->texts, id, t);
    return one;
}

struct resource *view_cache_get(struct view_cache *x, struct str id, uint64_t revision)
{
    const struct view_text *t = map_get(&x->texts, id);

    if (t || !revision || !x->former)
        return t ? t->resource : NULL;
    t = map_get(&x->former->texts, id);
    return t && t->revision == revision ? keep(x, id, revision, resource_ref(t->resource)) : NULL;
}

struct resource *view_cache_put(struct view_cache *x, struct str id, uint64_t revision, struct str key, struct str json)
{
    const struct view_text *t = x->former ? map_get(&x->former->texts, id) : NULL;

    return keep(x, id, revision, t && resource_is(t->resource, json) ? resource_ref(t->resource) : resource_new(key, json));
}

struct shared_view *view_cache_share(struct view_cache *x, struct str audience, const struct resource_list *all)
{
    const struct audience *before = x->former ? map_get(&x->former->audiences, audience) : NULL;

    return shared_view_new(all, before ? before->view : NULL);
}
