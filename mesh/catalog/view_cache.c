#include "mesh/catalog/view_cache.h"

#include <stdlib.h>
#include <string.h>

#include "mesh/base/mem.h"
#include "mesh/base/text.h"
#include "mesh/catalog/parts.h"
#include "mesh/document/decode.h"

/* ---- views ---- */

struct shared_view *shared_view_ref(struct shared_view *s)
{
    s->refs++;
    return s;
}

static void step_clear(struct shared_step *s)
{
    for (size_t i = 0; i < s->count; i++)
        resource_unref(s->changes[i].one);
    mem_free(s->changes);
    *s = (struct shared_step){0};
}

static void shared_unref(struct shared_view *s)
{
    if (!s || --s->refs)
        return;
    step_clear(&s->step);
    for (size_t i = 0; i < s->count; i++)
        resource_unref(s->items[i]);
    mem_free(s);
}

bool shared_view_has(const struct shared_view *s, struct str key)
{
    size_t low = 0, high = s->count;

    while (low < high) {
        size_t middle = low + (high - low) / 2;
        int order = str_cmp(resource_key(s->items[middle]), key);

        if (order == 0)
            return true;
        if (order < 0)
            low = middle + 1;
        else
            high = middle;
    }
    return false;
}

void view_init(struct view *v)
{
    v->shared = NULL;
    resources_init(&v->own);
    view_names_init(&v->names);
}

void view_done(struct view *v)
{
    shared_unref(v->shared);
    v->shared = NULL;
    resources_done(&v->own);
    view_names_done(&v->names);
}

static size_t shared_count(const struct view *v)
{
    return v->shared ? v->shared->count : 0;
}

void view_list(const struct view *v, struct resources *out)
{
    for (size_t i = 0; i < shared_count(v); i++)
        resources_add(out, resource_key(v->shared->items[i]), v->shared->items[i]);
    resources_copy(out, &v->own);
}

static int compare(const struct resource *a, const struct resource *b)
{
    return str_cmp(resource_key(a), resource_key(b));
}

void view_sum(const struct view *v, struct resource_sum *out)
{
    *out = v->shared ? v->shared->sum : (struct resource_sum){0};
    resource_sum_add_all(out, &v->own);
}

void view_digest(const struct view *v, struct buf *hex)
{
    struct resource **own = resources_sorted(&v->own);
    uint8_t hash[HASH_BYTES] = {0};
    size_t i = 0, k = 0;

    while (i < shared_count(v) || k < v->own.by_key.count) {
        bool is_own = i == shared_count(v) || (k < v->own.by_key.count && compare(own[k], v->shared->items[i]) < 0);

        resource_digest(is_own ? own[k++] : v->shared->items[i++], hash);
    }
    hex_encode(hex, hash, sizeof(hash));
    mem_free(own);
}

/* What leaves one part may be in the other now. */
static void gone(const struct view *to, const struct resource *one, view_change *change, void *arg)
{
    struct str key = resource_key(one);

    if (!map_get(&to->own.by_key, key) && !(to->shared && shared_view_has(to->shared, key)))
        change(arg, key, NULL);
}

static void step_add(struct shared_step *s, struct resource *one, bool is_gone)
{
    if (s->count == s->cap) {
        s->cap = s->cap ? s->cap * 2 : 8;
        s->changes = mem_realloc(s->changes, s->cap * sizeof(*s->changes));
    }
    s->changes[s->count++] = (struct shared_change){resource_ref(one), is_gone};
}

static void find_step(const struct shared_view *from, const struct shared_view *to, struct shared_step *out)
{
    size_t i = 0, k = 0;

    step_clear(out);
    out->is_known = true;
    out->from = from->sum;
    while (i < from->count || k < to->count) {
        struct resource *old = i < from->count ? from->items[i] : NULL;
        struct resource *new = k < to->count ? to->items[k] : NULL;
        int order = !old ? 1 : !new ? -1 : old == new ? 0 : compare(old, new);

        if (order < 0)
            step_add(out, old, true);
        else if (order > 0 || !resource_same(old, new))
            step_add(out, new, false);
        i += order <= 0;
        k += order >= 0;
    }
}

static void compare_shared(const struct view *from, const struct view *to, view_change *change, void *arg)
{
    struct shared_step *step = &to->shared->step;

    if (!step->is_known || memcmp(&step->from, &from->shared->sum, sizeof(step->from)) != 0)
        find_step(from->shared, to->shared, step);
    for (size_t i = 0; i < step->count; i++) {
        struct resource *one = step->changes[i].one;

        if (step->changes[i].is_gone)
            gone(to, one, change, arg);
        else
            change(arg, resource_key(one), one);
    }
}

void view_compare(const struct view *from, const struct view *to, view_change *change, void *arg)
{
    const struct map_entry *e;

    if (from->shared && to->shared && from->shared != to->shared)
        compare_shared(from, to, change, arg);
    for (size_t i = 0; !from->shared && i < shared_count(to); i++)
        change(arg, resource_key(to->shared->items[i]), to->shared->items[i]);
    for (size_t i = 0; !to->shared && i < shared_count(from); i++)
        gone(to, from->shared->items[i], change, arg);
    for (size_t i = 0; (e = map_each(&from->own.by_key, &i));) {
        if (!map_get(&to->own.by_key, e->key))
            gone(to, e->value, change, arg);
    }
    for (size_t i = 0; (e = map_each(&to->own.by_key, &i));) {
        if (!resource_same(map_get(&from->own.by_key, e->key), e->value))
            change(arg, e->key, e->value);
    }
}

/* ---- the cache ---- */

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
    shared_unref(a->view);
    mem_free(a->nobodys);
    mem_free(a->order.items);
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

static int by_key(const void *a, const void *b)
{
    return compare(*(struct resource *const *)a, *(struct resource *const *)b);
}

struct shared_view *view_cache_share(struct view_cache *x, const struct audience *a)
{
    const struct audience *before = map_get(&x->audiences, a->key);
    const struct resource_list *all = &a->order;
    struct shared_view *out;

    if (!before && x->former)
        before = map_get(&x->former->audiences, a->key);
    if (before && before->order.count == all->count && memcmp(before->order.items, all->items, all->count * sizeof(struct resource *)) == 0)
        return shared_view_ref(before->view);
    out = mem_alloc(sizeof(*out) + all->count * sizeof(struct resource *));
    out->refs = 1;
    out->step = (struct shared_step){0};
    out->sum = (struct resource_sum){0};
    out->count = all->count;
    for (size_t i = 0; i < all->count; i++) {
        out->items[i] = resource_ref(all->items[i]);
        resource_sum_add(&out->sum, all->items[i]);
    }
    qsort(out->items, out->count, sizeof(struct resource *), by_key);
    return out;
}
